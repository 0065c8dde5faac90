"""Certificates, join tokens and keys.

A node's certificate names its id and its role, and the role follows the store: that is how a promotion reaches a node.
A new root is cross-signed by the old one until every node has a certificate from it. Nothing is ever revoked; managers
refuse a removed node because the store no longer has it.
"""
