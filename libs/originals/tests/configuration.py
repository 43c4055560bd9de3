"""The configuration of Pyro4 and Pyro5 in many environments: each of their items with valid and invalid values.

Prints one JSON object for each family and environment, with the text of `check-config` or the last line of the
traceback.
"""

import json
import os

import Pyro4.configuration
import Pyro5.configure

VALUES = {
    bool: ["Yes", "0", "maybe", ""],
    int: [" 1_0 ", "+3", "abc", "0x10", "1.0", ""],
    float: ["1e3", " .5 ", "1_0.5", "soon", ""],
    str: ["a b", ""],
    list: [" a ,b", "''"],
    set: ["json,serpent,json", " json"],
    type(None): ["x", ""],
}


def outcome(configuration):
    try:
        return configuration().dump()
    except Exception as error:
        return "%s: %s" % (type(error).__name__, error)


def main():
    families = {4: Pyro4.configuration, 5: Pyro5.configure}
    environments = [{}, {"PYRO_UNHEARD_OF": "1"}, {"PYRO_HMAC_KEY": "k"}]
    for module in families.values():
        configuration = module.Configuration()
        for item in configuration.__slots__:
            # Both packages read this one when they are imported.
            if item != "LOGLEVEL":
                values = VALUES[type(getattr(configuration, item))]
                environments += [{"PYRO_" + item: value} for value in values]
    for environment in environments:
        os.environ.update(environment)
        for family, module in families.items():
            print(json.dumps({
                "family": family,
                "environment": environment,
                "items": list(module.Configuration.__slots__),
                "outcome": outcome(module.Configuration),
            }))
        for variable in environment:
            del os.environ[variable]


if __name__ == "__main__":
    main()
