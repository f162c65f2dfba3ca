"""The search for failing cases: seed -> random case -> violation -> smallest case.

`random_schedules` and `kill_loops` generate schedules, and `explore` turns each seed into a case. `trial` plays one
case in virtual time, `pool` plays many on all cores, and `live` plays them on real processes. `shrink` tries the
smaller cases that `reductions` proposes. `explain` explains a violation.
"""
