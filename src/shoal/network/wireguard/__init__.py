"""Encrypted networks: the WireGuard mesh that carries their VXLAN traffic.

Encrypted traffic starts in a namespace that only WireGuard leads out of.
"""
