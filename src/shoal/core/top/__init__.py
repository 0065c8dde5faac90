"""What `shoal stack top` shows: response times by path and release, and what services use."""
