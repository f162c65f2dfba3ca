"""The checkup of a system config, for `doctor --system`: one cluster, on which each part is tried in turn.

A mistake in a system config would otherwise appear much later, as an outage or as lost data. A failed step gives advice
only if its evidence points to a cause.
"""
