"""What holds for every container, whether it is a task's or standalone: defaults, health, volumes, runtimes."""
