"""The code that runs rounds on a cluster under load. The rounds themselves are in `bench.scenarios.rounds`."""
