"""Adaptations for the browser edition, where Python runs in Pyodide."""
