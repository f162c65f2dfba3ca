"""The installation of Toxiproxy and other programs, by `download` or `go_build`."""
