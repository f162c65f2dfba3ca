"""The interface of the live and simulated backends (`protocol.Backend`), and the code that they share."""
