"""The installation of programs. `download` finds or fetches Toxiproxy, and `go_build` builds any Go program."""
