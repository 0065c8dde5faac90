from shoal.core.effects.wording import sentence_of


def sentences(loaded) -> tuple[str, ...]:
    """Return the advice about a project, a stack or a choice of files as it is printed."""
    return tuple(map(sentence_of, loaded.advice))
