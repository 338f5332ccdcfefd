"""The kinds of links that are emulated."""

from dataclasses import dataclass, replace


@dataclass(frozen=True)
class Profile:
    """A full-duplex link. Rate, loss and queue hold for each direction."""

    name: str
    rate: int  # bits per second, of IP packets
    round_trip: float  # seconds, without the time to transmit
    loss: float = 0.0
    mtu: int = 1500
    up: float = 1.0  # The link works for `up` seconds, is dead for `down` seconds, and so on.
    down: float = 0.0
    min_queue: int = 6_000  # bytes
    longest: int = 65_535  # Longer packets vanish on the way, and the hosts do not learn of it.
    back_rate: int | None = None  # From host B to host A, if it differs from `rate`.

    def back(self) -> "Profile":
        """The direction from host B to host A."""
        return replace(self, rate=self.back_rate) if self.back_rate else self

    @property
    def queue(self) -> float:
        """Bytes that may wait; further packets are dropped. At least the product of rate and round trip."""
        return max(self.min_queue, self.rate / 8 * self.round_trip)

    @property
    def capacity(self) -> float:
        """Bytes per second in one direction, on average."""
        return self.rate / 8 * self.up / (self.up + self.down)


GEO = Profile("geo", 256_000, 0.6, 0.02)
IRIDIUM = Profile("iridium", 22_000, 1.5, 0.02)
LINKS = {
    profile.name: profile
    for profile in (
        GEO,
        IRIDIUM,
        Profile("radio", 9_600, 2.0, 0.05),
        Profile("narrow", 2_400, 4.0, 0.05),
        Profile("mobile", 2_000_000, 0.05),
        Profile("symmetric", 2_000_000, 0.6),
        Profile("asymmetric", 2_000_000, 0.6, back_rate=2_400),
        Profile("loopback", 100_000_000_000, 0),  # Both hosts are one.
        Profile("broadband", 20_000_000, 0.6, 0.001),
        replace(GEO, name="lossy", loss=0.05),
        replace(GEO, name="mtu1280", mtu=1280),
        replace(GEO, name="mtu1200", mtu=1200),
        replace(GEO, name="outages", up=45, down=15),
        replace(GEO, name="windows", up=20, down=40),
        replace(IRIDIUM, name="iridium-outages", up=45, down=15),
        replace(IRIDIUM, name="iridium-windows", up=20, down=40),
    )
}
FAST = Profile("fast", 1_000_000_000, 0.002, min_queue=8 << 20)  # to fill the stores


def parse_link(text: str) -> Profile:
    """Reads `rate=9600,rtt=2,loss=0.05,mtu=1000,up=20,down=40,queue=64000`. Only rate and rtt are required."""
    given = {key.strip(): value for key, _, value in (pair.partition("=") for pair in text.split(","))}
    limits: dict[str, tuple[float, float]] = {"rate": (1, 1e10), "rtt": (0, 600), "loss": (0, 1), "mtu": (68, 65_535)}
    limits |= {"up": (0.1, 1e6), "down": (0, 1e6), "queue": (0, 1e10), "longest": (68, 65_535), "back": (1, 1e10)}
    values = {"loss": 0, "mtu": 1500, "up": 1, "down": 0, "queue": Profile.min_queue, "longest": Profile.longest}
    values["back"] = 0
    for key, value in given.items():
        if key not in limits:
            raise ValueError(f"`{key}` is none of {', '.join(limits)}")
        least, most = limits[key]
        if not value.replace(".", "", 1).isdecimal() or not least <= float(value) <= most:
            raise ValueError(f"{key} must be a number from {least:,} to {most:,.0f}")
    if not {"rate", "rtt"} <= given.keys() or ("up" in given) != ("down" in given):
        raise ValueError("give rate and rtt, and both or none of up and down")
    rate, rtt, loss, mtu, up, down, queue, longest, back = (float((values | given)[key]) for key in limits)
    return Profile("custom", int(rate), rtt, loss, int(mtu), up, down, int(queue), int(longest), int(back) or None)
