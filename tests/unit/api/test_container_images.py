from shoal.api.container_images import is_built_on
from shoal.model.containers.container import HistoryStep, ImageRecord


def image(number: int, *layers: str) -> ImageRecord:
    return ImageRecord(id=f"sha256:{number:064x}", layers=layers)


def steps(*names: str) -> tuple[HistoryStep, ...]:
    return tuple(HistoryStep(created_by=name) for name in reversed(names))


def test_what_an_image_is_built_on() -> None:
    base, base_steps = image(1, "a"), steps("ADD root")
    labelled, labelled_steps = image(2, "a"), steps("ADD root", "LABEL x=1")
    longer, longer_steps = image(3, "a", "b"), steps("ADD root", "LABEL x=1", "RUN make")
    sibling, sibling_steps = image(4, "a"), steps("ADD root", "LABEL x=2")
    assert is_built_on(base, base_steps, base, base_steps)
    assert is_built_on(labelled, labelled_steps, base, base_steps)
    assert is_built_on(longer, longer_steps, base, base_steps)
    assert is_built_on(longer, longer_steps, labelled, labelled_steps)
    assert not is_built_on(base, base_steps, labelled, labelled_steps)
    assert not is_built_on(sibling, sibling_steps, labelled, labelled_steps)
    # the same instructions with other content, and an image that says nothing of its origin
    assert not is_built_on(image(5, "c", "b"), longer_steps, base, base_steps)
    assert not is_built_on(longer, longer_steps, image(6), ())
