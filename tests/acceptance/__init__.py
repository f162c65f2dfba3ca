"""The bench on real programs: every shipped system, example and replayable finding. Run with ``tox -e acceptance``.

These tests install what they need into the user's cache. A program that cannot be installed fails its tests.
"""
