"""The names of a small laboratory, for the tests of the page."""

import hashlib

HOSTS = {
    "optics-pc:41207": {
        "optics.laser.pump": "laser gpib",
        "optics.laser.probe": "laser",
        "optics.shutter": "serial",
        "optics.stage.x": "motion",
        "optics.stage.y": "motion",
        "optics.powermeter": "gpib",
        "optics.spectrometer": "usb",
    },
    "daq-win10:50112": {
        "daq.scope": "gpib",
        "daq.lockin": "gpib",
        "daq.counter": "pxie",
        "daq.trigger": "pxie",
        "daq.awg": "gpib",
        "camera.andor": "camera",
    },
    "gpu01.cluster.example.org:38455": {
        "analysis.fit": "worker gpu",
        "analysis.reconstruction": "worker gpu",
        "analysis.queue": "",
    },
    "cryo-rack:9411": {
        "cryo.temperature": "sensor serial",
        "cryo.pressure": "sensor",
        "cryo.magnet": "gpib interlock",
        "cryo.heater": "serial",
        "vacuum.turbo": "serial",
        "vacuum.gauge": "sensor",
    },
    "10.1.7.12:4000": {"camera.guide": "camera", "dome.shutter": "interlock", "dome.weather": "sensor roof"},
    "[fd00:1::17]:4000": {"timing.gps": "", "timing.clock": ""},
    "./u:/run/lab/logbook.sock": {"logbook": ""},
    "archive:7766": {"storage.raw": "archive"},
}
COUNT = 1 + sum(map(len, HOSTS.values()))


def uri(name):
    place = next(place for place, names in HOSTS.items() if name in names)
    return f"PYRO:obj_{hashlib.sha256(name.encode()).hexdigest()[:32]}@{place}"


def register(node):
    for names in HOSTS.values():
        for name, tags in names.items():
            node.register(name, uri(name), tags.split())
    node.register("camera.default", "PYRONAME:camera.andor", ["camera"])
