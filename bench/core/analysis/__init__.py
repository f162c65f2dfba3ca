"""Analyses of a run's evidence that several checks and reports share. All are pure functions."""
