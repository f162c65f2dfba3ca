"""The live page of a running cluster: who leads, what is on each link, what happens, and a click for every command.

    browser -> the bench's own control API -> the same commands as `python -m bench cut`, `kill`, ...

* There is no second server and no second way to cut a link. The page comes from the control API of the running bench
  (`bench.live.control`), and asks it for what the command line asks. So each running cluster has its page, which costs
  nothing until it is opened, and ends with the cluster.
* The token stands behind the # of the page's address. No browser sends that part to anybody. The page takes it from
  there and sends it in a header, which no page of another origin can do; there is no cookie that could be sent along.
* `cache`: what all open pages see is made once, when one of them wants it, and never so often that it takes more than
  a small share of a core.
* `recent`: the last minute of a cluster as evidence, which `bench.report` draws on its one axis of time.
* `pages`: the addresses of all this. `static/dashboard.js` is the one script: what it shows is text, never markup.
"""
