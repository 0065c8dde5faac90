from tests.sim.losses.conftest import images, team

__all__ = ["images", "team"]
