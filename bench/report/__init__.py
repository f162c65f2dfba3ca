"""The report of a run: all that happened, on one axis of time, in one file that needs no network.

    StoredRun -> Seen -> Axis -> SVG -> report.html, --svg, --png, and the picture that grows in the dashboard

The idea
--------
Who debugs a cluster has the roles in one place, the faults in another, and what clients were told in a third. Here they
stand below one another, so that one sees that the read went wrong just after the cut.

The rules
---------
1. *What, where, and how close are three questions.* `axis` says what is drawn, as a value in seconds (`shapes`), which
   `node_lanes` and `client_lanes` make of evidence. `drawing` alone decides where it goes. `static/axis.js` draws
   nothing anew: it stretches the picture along its time, and puts words where they have room. So paper, a page without
   script, a bug report and a live page show one picture.
2. *A picture may leave out, and says so.* Of a large run the operations closest to a breach, or to a change, are drawn
   one by one, and the others in sums.
3. *Nothing that clients wrote is markup.* All text is escaped, and the page's own policy lets one script run, which it
   names by its digest.
4. *A report costs nobody the verdict.* `writer` says in a sentence why a run has none.

Rates and latencies are columns on the same axis, drawn here too. A chart library brings an axis of its own, which would
have to be kept in step at each zoom. And of those that pip installs, plotly and bokeh weigh more than a whole report
may, and matplotlib takes longer to import than a report takes to be made.

`run_view` has all that is known of a run. A case that was played in virtual time is played once more for that, unless
it is long, which shows its messages and the causes of the breach. `page` writes the page of one run.
"""
