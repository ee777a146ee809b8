package api

// DefaultOverlayPort is the default of a network's overlay.port: the UDP port that IANA has assigned to VXLAN.
const DefaultOverlayPort = 4789
