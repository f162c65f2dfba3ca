"""The tests of a cluster under faults use only the plugin's fixtures, and need only requirements.txt."""
