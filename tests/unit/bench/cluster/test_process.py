"""The summary of an application's output names the error that has ended it."""

import pytest

from bench.cluster.process import describe_output

STACK = ["    at connect (/app/db.js:3:9)", "    at main (/app/main.js:8:1)"]
PROPERTIES = ["    at run (node:internal/main:7:2) {", *(f"  field{number}: 1," for number in range(30)), "}"]


def uncaught(*error: str, carets: str = "  ^") -> list[str]:
    return ["node:events:502", "  throw er;", carets, "", *error, "", "Node.js v20.20.2"]


@pytest.mark.parametrize(
    ("lines", "message"),
    [
        (uncaught("Error: short", *STACK), "Error: short"),
        (uncaught("error: terminating connection", *STACK, *PROPERTIES), "error: terminating connection"),
        (uncaught("Error: connect ECONNREFUSED 127.0.0.1:1", STACK[0]), "Error: connect ECONNREFUSED 127.0.0.1:1"),
        (uncaught("AssertionError: unequal", "+ 'a'", "- 'b'", "   ^", *PROPERTIES), "AssertionError: unequal"),
        (uncaught("SyntaxError: Unexpected end of input", *STACK, carets=""), "SyntaxError: Unexpected end of input"),
        ([*uncaught("Error: before a restart", *STACK), *uncaught("Timeout: after it", *STACK)], "Timeout: after it"),
        (["Error: handled", *STACK, "main.js:1", 'throw "boom"', "^", "boom", "", "Node.js v20.20.2"], "boom"),
        (["Error: logged before an exit", *STACK, *PROPERTIES], "Error: logged before an exit"),
        (["error: earlier", "AssertionError: logged", "", "1 !== 2", "", *PROPERTIES], "AssertionError: logged"),
        (["Error: handled", *STACK, *PROPERTIES, "giving up"], "giving up"),
        (["Error: handled", *STACK, "  FATAL: lost the lock"], "FATAL: lost the lock"),
        ([*uncaught("Error: before a restart", *STACK, *PROPERTIES), "giving up"], "giving up"),
    ],
)
def test_the_error_of_node_js_is_named_and_shown(lines: list[str], message: str) -> None:
    summary, _, *shown = describe_output(["ready", *lines]).splitlines()
    assert summary == f"it printed: {message}"
    assert message in map(str.strip, shown)
    assert len(shown) < 25
