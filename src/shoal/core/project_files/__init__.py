"""Decides which files of a project are sent, and which ones a node may write (ADR 16). Pure."""
