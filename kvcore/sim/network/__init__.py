"""Simulated connections of clients and servers, and recorders of their traffic."""
