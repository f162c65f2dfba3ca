"""The explanation of a run, as text and as a self-contained HTML file.

    StoredRun -> RunView -> Chart -> SVG -> report.html, `show --svg` and the dashboard

* `run_view` loads a run. `causes` selects the events that led to a violation, `logs` its log lines, and `stacks` its
  stuck threads. `failure_causes` derives from these what identifies a known finding.
* `timeline` draws the run. `static/topology.js` draws the nodes and their links at one moment.
* `page` renders the HTML and stores it. `reproduce_pane` has each violation's commands.
* `terminal`, `brief` (one screen) and `link_matrix` produce plain text. `console` and `progress` print it.
* `generated_test` turns a run into a pytest file. `export` writes a copy without secrets, as a bug report.

Rules:

* All text is escaped, and the content security policy allows only the page's own script.
* A failure to write the report never changes the verdict.
"""
