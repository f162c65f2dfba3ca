"""Display text, shared by checks, reports and the live page. No logic depends on it."""
