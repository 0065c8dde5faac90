from shoal.core.networks.subnet_usage import subnet_usage


def test_the_ends_of_a_subnet_are_in_use():
    assert subnet_usage("10.0.0.0/24", "", ["10.0.0.1"]) == (3, 253)
    assert subnet_usage("10.0.0.0/31", "", ["10.0.0.1"]) == (1, 1), "two addresses are both for hosts"
    assert subnet_usage("fd00::/120", "", ["fd00::1"]) == (2, 254)


def test_only_what_is_assigned_without_asking_counts_as_available():
    taken = ["10.0.0.1", "10.0.0.65", "10.0.0.200", "fd00::9"]
    assert subnet_usage("10.0.0.0/24", "10.0.0.64/31", taken) == (5, 1)


def test_numbers_fit_into_64_bits():
    assert subnet_usage("fd00::/56", "", []) == (1, 2**64 - 1)
