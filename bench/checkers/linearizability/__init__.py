"""The linearizability checker.

* `checker`: whether calls have a legal order under one of the `models`. `order_search` looks for that order.
* `sets_and_counters`: two models that need no search.
* `calls`: the conversion of a run's operations to calls.
"""
