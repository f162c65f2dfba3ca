"""The options, error reporting and preparations that several commands share."""
