"""The export of a run: a copy without secrets, to send to a system's maintainers. It executes none of the user's code.

    run -> `cleaned_run` -> a run in a temporary folder -> report.html, ISSUE.md, replay.sh -> the export

Everything is rendered from the cleaned copy, so no text is shortened, escaped or encoded before it is cleaned.
`assembly` does these steps. `redaction` chooses the placeholders, `sources` copies the system config and the rounds,
and `literals` finds the copies that may still have a secret. `issue` writes ISSUE.md with `markdown`, `script` writes
replay.sh, and `folder` stores it all. `marked_case` cleans a single case in the same way, as a known finding.
"""
