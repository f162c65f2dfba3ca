"""The report of a run: roles, faults and client operations on one time axis, in a self-contained HTML file.

    StoredRun -> RunView -> Chart -> SVG -> report.html, `show --svg` and the dashboard

`run_view` loads a run, and `explain` and `causes` select the events that led to a violation. `chart` and the modules of
its lanes turn evidence into `shapes`, measured in seconds. `drawing` lays them out as SVG, which `static/chart.js` only
zooms, so the picture also works without scripts. `log_panel` puts the logs on the same axis. `page` renders the HTML
and `writer` stores it. `terminal` and `link_matrix` produce plain text, `stacks` selects the places where nodes were
stuck, `new_lines` and `log_excerpts` the log lines, and `brief` fits a result onto one screen.

* Large runs are summarised, and the picture notes what it omits.
* All text is escaped, and the content security policy allows only the page's own script.
* A failure to write the report never changes the verdict.

The report uses no chart library, whose time axis would have to follow each zoom of the SVG. Also, plotly and bokeh are
larger than a whole report, and importing matplotlib takes longer than writing a report.
"""
