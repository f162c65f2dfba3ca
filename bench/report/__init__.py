"""The report of a run: roles, faults and client operations on one time axis, in a self-contained HTML file.

    StoredRun -> RunView -> Chart -> SVG -> report.html, `show --svg` and the dashboard

* `run_view` loads a run. `causes` selects the events that led to a violation.
* `chart`, `node_lanes`, `fault_bars`, `client_lanes`, `link_lanes` and `log_panel` turn evidence into `shapes`,
  measured in seconds. A chart has at most one violation.
* `drawing` lays them out as SVG. `static/chart.js` only zooms and unfolds it, so the chart also works without scripts.
* `static/topology.js` draws the nodes and their links at one moment.
* `page` renders the HTML and stores it.
* `terminal`, `brief` (one screen) and `link_matrix` produce plain text. `console` and `progress` print it.
* `stacks` selects stuck threads. `log_excerpts` quotes the lines of `stored_log` that `log_ranking` or `panics`
  selects.
* `generated_test` turns a run into a pytest file. `export` writes a copy without secrets, as a bug report.

Rules:

* Large runs are summarised, and the picture notes what it omits.
* All text is escaped, and the content security policy allows only the page's own script.
* A failure to write the report never changes the verdict.

The report uses no chart library, whose time axis would have to follow each zoom of the SVG. Also, plotly and bokeh are
larger than a whole report, and importing matplotlib takes longer than writing a report.
"""
