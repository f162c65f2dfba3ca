"""The search for failing cases: seed -> random case -> violation -> smallest case.

`stories` and `storms` generate schedules, and `explore` turns each seed into a case. `trial` plays one case in virtual
time, `processes` plays many on all cores, and `live` plays them on real processes. `shrink` tries the smaller cases
that `reductions` proposes. `account` explains a violation.
"""
