"""The cache of encoded objects follows what exists, however many have come and gone."""

from shoal.api.responses import MIN_SWEPT, JsonCache
from shoal.model.objects import Task


def test_removed_objects_are_forgotten_and_others_stay():
    cache, lasting, encoded = JsonCache(), Task(id="lasting", service_id="s", spec_version=1), []
    for number in range(10 * MIN_SWEPT):
        cache.forget_removed({"lasting": lasting}.get)
        for task in (lasting, Task(id=str(number), service_id="s", spec_version=1)):
            cache.encode(task, lambda each: encoded.append(each.id))
    assert encoded.count("lasting") == 1
    assert len(cache._known) <= MIN_SWEPT
