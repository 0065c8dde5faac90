"""What a service's spec means: its defaults, constraints, schedule, data and placeholders."""
