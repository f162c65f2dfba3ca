"""The picture of a run: roles, faults, client operations and logs on one time axis.

* `chart`, `node_lanes`, `fault_bars`, `client_lanes`, `link_lanes` and `log_panel` turn evidence into `shapes`,
  measured in seconds. A chart has at most one violation.
* `drawing` lays them out as SVG. `static/chart.js` only zooms and unfolds it, so the chart also works without scripts.

Large runs are summarised, and the picture notes what it omits.

It uses no chart library, whose time axis would have to follow each zoom of the SVG. Also, plotly and bokeh are larger
than a whole report, and importing matplotlib takes longer than writing a report.
"""
