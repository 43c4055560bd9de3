"""Prints the components of `hearthd` and `nsctl` as an SBOM in the format CycloneDX 1.5.

usage: sbom.py [TARGET]

The components are the crates that are linked into the programs for this target or platform, with the licences, checksums and
dependencies that cargo knows. C and C++ libraries are inside of the crates whose names end in `-sys`. The output depends
on nothing but Cargo.lock, the platform and SOURCE_DATE_EPOCH.
"""

import json
import os
import re
import subprocess
import sys
import time
import uuid

PROGRAMS = {"hearth-node", "hearth-cli"}


def output(*command):
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout


def checksums():
    """Returns the SHA-256 of each crate from a registry, by name and version."""
    with open("Cargo.lock", encoding="utf-8") as file:
        packages = file.read().split("[[package]]")
    found = {}
    for package in packages:
        items = dict(re.findall(r'^(name|version|checksum) = "(.*)"$', package, re.MULTILINE))
        if "checksum" in items:
            found[items["name"], items["version"]] = items["checksum"]
    return found


def linked(nodes, roots):
    """Returns the dependencies of each package that is linked into the roots, by package id."""
    found, open_ids = {}, list(roots)
    while open_ids:
        package = open_ids.pop()
        if package not in found:
            # A kind of null is an ordinary dependency; the others are for tests and build scripts.
            deps = nodes[package]["deps"]
            found[package] = {dep["pkg"] for dep in deps if any(kind["kind"] is None for kind in dep["dep_kinds"])}
            open_ids.extend(found[package])
    return found


def component(package, checksum):
    url = f"pkg:cargo/{package['name']}@{package['version'].replace('+', '%2B')}"
    found = {"type": "library", "bom-ref": url, "name": package["name"], "version": package["version"], "purl": url}
    if package["license"]:
        # Older crates write a slash between two licences.
        expression = re.sub(r"\s*/\s*", " OR ", package["license"])
        found["licenses"] = [{"expression": expression}]
    if checksum:
        found["hashes"] = [{"alg": "SHA-256", "content": checksum}]
    return found


def main():
    os.chdir(os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", ".."))
    platform = sys.argv[1] if sys.argv[1:] else re.search(r"^host: (.*)$", output("rustc", "-vV"), re.MULTILINE)[1]
    metadata = json.loads(output("cargo", "metadata", "--locked", "--format-version=1", f"--filter-platform={platform}"))
    packages = {package["id"]: package for package in metadata["packages"]}
    nodes = {node["id"]: node for node in metadata["resolve"]["nodes"]}
    roots = [key for key, package in packages.items() if package["name"] in PROGRAMS and not package["source"]]
    sums = checksums()
    components = {}
    dependencies = linked(nodes, roots)
    for key in dependencies:
        package = packages[key]
        components[key] = component(package, sums.get((package["name"], package["version"])))
    ordered = sorted(dependencies, key=lambda key: components[key]["bom-ref"])
    version = packages[roots[0]]["version"]
    product = {"type": "application", "bom-ref": "hearth", "name": "hearth", "version": version}

    def refs(keys):
        return sorted(components[key]["bom-ref"] for key in keys)

    document = {
        "bomFormat": "CycloneDX",
        "specVersion": "1.5",
        "version": 1,
        "metadata": {
            "timestamp": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(int(os.environ.get("SOURCE_DATE_EPOCH", "0")))),
            "component": product,
        },
        "components": [components[key] for key in ordered],
        "dependencies": [{"ref": "hearth", "dependsOn": refs(roots)}]
        + [{"ref": components[key]["bom-ref"], "dependsOn": refs(dependencies[key])} for key in ordered],
    }
    # A serial number that follows from the content keeps the file reproducible.
    serial = uuid.uuid5(uuid.NAMESPACE_URL, json.dumps(document, sort_keys=True))
    print(json.dumps({**document, "serialNumber": f"urn:uuid:{serial}"}, indent=2))


main()
