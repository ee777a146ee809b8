package config

import "time"

// The local keys that say where a server listens.
const (
	ClusterAddress = "cluster.https_address"
	CoreAddress    = "core.https_address"
	BackupsVolume  = "storage.backups_volume"
	MetricsAddress = "core.metrics_address"
)

const (
	noOIDC          = "OpenID Connect is not supported, so logins would fail"
	noAuthorization = "authorization back-ends are not supported, so the rules would not be enforced"

	day = 24 * time.Hour

	expiryForm  = "expiry expression, such as `3H` or `1d 12H`"
	addressForm = "address or DNS name, optional port"
	compressor  = "`bzip2`, `gzip`, `lz4`, `lzma`, `xz`, `zstd`, `none`, optionally followed by [options](../how-to/export.md#compression) such as `-9`"
	eventTypes  = "comma-separated list of `lifecycle`, `logging`, `network-acl`"
)

var eventTypesRule = listOf(oneOf("lifecycle", "logging", "network-acl"))

// table is the schema. Its rows are sorted by scope, then by subject. Keys that have an effect here come first.
var table = []Key{
	// Member-specific keys.
	{Name: ClusterAddress, Scope: Local, Doc: "Address at which other members reach this one; in a cluster, only `incus admin cluster set-address` changes it", Values: addressForm + ", no wildcard", Validate: listen(AddressOptions{AllowDNS: true})},
	{Name: CoreAddress, Scope: Local, Doc: "Listen address of the API (HTTPS), default port 8443; takes effect immediately", Values: addressForm + ", wildcard allowed", Validate: anyListener},

	{Name: "core.bgp_address", Scope: Local, Doc: "Listen address of the BGP server, default port 179", Values: addressForm, Validate: anyListener, Stored: true},
	{Name: "core.bgp_routerid", Scope: Local, Doc: "BGP router ID", Values: "IPv4 address", Validate: ipv4Rule, Stored: true},
	{Name: "core.debug_address", Scope: Local, Doc: "Listen address of the pprof server (HTTP), default port 8080", Values: addressForm, Validate: anyListener, Stored: true},
	{Name: "core.dns_address", Scope: Local, Doc: "Listen address of the DNS server, default port 53", Values: addressForm, Validate: anyListener, Stored: true},
	{Name: MetricsAddress, Scope: Local, Doc: "Listen address of the metrics server (HTTPS), default port 9100", Values: addressForm, Validate: anyListener},
	{Name: "core.storage_buckets_address", Scope: Local, Doc: "Listen address of the object storage server (HTTPS), default port 9000", Values: addressForm, Validate: anyListener, Stored: true},
	{Name: "core.syslog_socket", Scope: Local, Type: Bool, Default: "false", Doc: "Whether to receive syslog messages on a Unix socket", Stored: true},
	{Name: "network.ovs.connection", Scope: Local, Default: "unix:/run/openvswitch/db.sock", Doc: "Open vSwitch socket", Stored: true},
	{Name: BackupsVolume, Scope: Local, Doc: "Volume for new stored backups", Values: "`POOL/VOLUME`", Validate: volumeRule},
	{Name: "storage.images_volume", Scope: Local, Doc: "Volume for images", Values: "`POOL/VOLUME`", Validate: volumeRule, Stored: true},
	{Name: "storage.linstor.satellite.name", Scope: Local, Doc: "Name of the local LINSTOR satellite, if it differs from the server name", Stored: true},
	{Name: "storage.logs_volume", Scope: Local, Doc: "Volume for instance logs", Values: "`POOL/VOLUME`", Validate: volumeRule, Stored: true},

	// The cluster itself.
	{Name: "cluster.join_token_expiry", Scope: Cluster, Default: "3H", Doc: "Lifetime of a join token; with a single space as the value, tokens never expire", Values: expiryForm, Validate: expiryRule},
	{Name: "cluster.max_standby", Scope: Cluster, Type: Int, Default: "2", Doc: "Maximum number of non-voters with the role `database-standby`", Values: "0 to 5", Validate: between(0, 5)},
	{Name: "cluster.max_voters", Scope: Cluster, Type: Int, Default: "3", Doc: "Maximum number of voters", Values: "odd, at least 3", Validate: maxVotersRule},
	{Name: offlineThreshold, Scope: Cluster, Type: Int, Default: "20", Unit: time.Second, Doc: "Seconds without a response after which a member is considered offline", Values: "more than 10", Validate: offlineRule},
	{Name: healingThreshold, Scope: Cluster, Type: Int, Default: "0", Unit: time.Second, Doc: "Seconds after which an offline member is evacuated, at least the offline threshold; 0 disables healing", Values: "0 or more", Validate: atMost(time.Second)},
	{Name: "cluster.failover_paused", Scope: Cluster, Type: Bool, Default: "false", Doc: "Whether automatic failover and the fences of protected instances are suspended, for maintenance"},
	{Name: "cluster.failover_timeout", Scope: Cluster, Type: Int, Default: "23", Unit: time.Second, Doc: "Seconds from the failure of a member to the takeover of its protected instances", Values: "6 to 180", Validate: between(6, 180)},
	{Name: "cluster.failover_grace", Scope: Cluster, Type: Int, Default: "300", Unit: time.Second, Doc: "Seconds that automatic failover waits for a member to boot after all members have lost power; 0 disables the wait", Values: "0 to 86400", Validate: between(0, 86400)},
	{Name: "cluster.images_minimal_replica", Scope: Cluster, Type: Int, Default: "3", Doc: "Number of members that keep a copy of each image; -1 means all", Values: "at least 1, or -1", Validate: imageReplicaRule},
	{Name: "cluster.rebalance.batch", Scope: Cluster, Type: Int, Default: "1", Doc: "Maximum number of instances moved in one rebalancing run", Values: "0 or more", Validate: between(0, 1_000_000), Stored: true},
	{Name: "cluster.rebalance.cooldown", Scope: Cluster, Default: "6H", Doc: "Minimum time between two moves of an instance", Values: expiryForm, Validate: expiryRule, Stored: true},
	{Name: "cluster.rebalance.interval", Scope: Cluster, Type: Int, Default: "0", Unit: time.Minute, Doc: "Minutes between rebalancing runs; 0 disables them", Values: "0 or more", Validate: atMost(time.Minute), Stored: true},
	{Name: "cluster.rebalance.threshold", Scope: Cluster, Type: Int, Default: "20", Doc: "Load difference, in percent, that triggers rebalancing", Values: "10 to 100", Validate: between(10, 100), Stored: true},

	// The API.
	{Name: "core.https_allowed_credentials", Scope: Cluster, Type: Bool, Default: "false", Doc: "Whether to send the `Access-Control-Allow-Credentials` header"},
	{Name: "core.https_allowed_headers", Scope: Cluster, Doc: "Value of the `Access-Control-Allow-Headers` header", Validate: headerRule},
	{Name: "core.https_allowed_methods", Scope: Cluster, Doc: "Value of the `Access-Control-Allow-Methods` header", Validate: headerRule},
	{Name: "core.https_allowed_origin", Scope: Cluster, Doc: "Value of the `Access-Control-Allow-Origin` header", Validate: headerRule},
	{Name: "core.https_allowed_websocket_origin", Scope: Cluster, Doc: "Origins, besides the server's own, from which browsers may open WebSockets", Values: "comma-separated list of origins", Validate: headerRule},
	{Name: "core.shutdown_timeout", Scope: Cluster, Type: Int, Default: "5", Unit: time.Minute, Doc: "Minutes that the daemon waits for running operations when it shuts down", Values: "0 or more", Validate: atMost(time.Minute)},
	{Name: "core.bgp_asn", Scope: Cluster, Type: Int, Default: "0", Doc: "BGP autonomous system number", Values: "0 to 4294967294", Validate: between(0, 4294967294), Stored: true},
	{Name: "core.https_trusted_proxy", Scope: Cluster, Doc: "Proxies that may pass on the client's address with the PROXY protocol", Values: "comma-separated list of IP addresses"},
	{Name: "core.metrics_authentication", Scope: Cluster, Type: Bool, Default: "true", Doc: "Whether the metrics endpoint requires a trusted certificate"},
	{Name: "core.proxy_http", Scope: Cluster, Doc: "Proxy for image downloads if neither `core.proxy_https` nor `https_proxy` is set", Values: "URL", Validate: proxyURL, Secret: true},
	{Name: "core.proxy_https", Scope: Cluster, Doc: "Proxy for image downloads; defaults to `https_proxy` in the daemon's environment. Traffic between members is never proxied", Values: "URL", Validate: proxyURL, Secret: true},
	{Name: "core.proxy_ignore_hosts", Scope: Cluster, Doc: "Hosts, domains and CIDR ranges that bypass the proxy, as loopback always does; defaults to `no_proxy`", Values: "comma-separated list"},
	{Name: "core.remote_token_expiry", Scope: Cluster, Doc: "Lifetime of a certificate add token; if unset, tokens never expire", Values: expiryForm, Validate: expiryRule},
	{Name: "core.shutdown_action", Scope: Cluster, Default: "shutdown", Doc: "Whether a member stops its instances or evacuates itself when its host shuts down", Values: "`shutdown` or `evacuate`", Validate: oneOf("shutdown", "evacuate")},
	{Name: "core.trust_password", Scope: Cluster, Doc: "Password that lets a server join without a token; stored as a hash and shown as `true`", Values: "one line, at most 256 bytes", Validate: passwordRule, Secret: true, Hashed: true},
	{Name: "core.trust_ca_certificates", Scope: Cluster, Type: Bool, Default: "false", Doc: "Whether to trust client-only certificates that are signed by the CA in `server.ca`"},

	// User-defined keys.
	{Name: userPrefix + "*", Scope: Cluster, Doc: "Free-form user data; `user.ui.*` is readable without authentication"},

	// Authentication and authorization.
	{Name: "authorization.client.*", Scope: Cluster, Doc: "Authorization driver for a client class: `default`, `unix`, `tls`, `tls-restricted`, `oidc`", Refused: noAuthorization},
	{Name: "authorization.openfga.api.token", Scope: Cluster, Doc: "Token of the OpenFGA server", Refused: noAuthorization, Secret: true},
	{Name: "authorization.openfga.api.url", Scope: Cluster, Doc: "URL of the OpenFGA server", Refused: noAuthorization},
	{Name: "authorization.openfga.store.id", Scope: Cluster, Doc: "Identifier of the OpenFGA store", Refused: noAuthorization},
	{Name: "authorization.openfga.tls.identifier", Scope: Cluster, Default: "name", Doc: "Attribute that identifies a TLS client to OpenFGA", Refused: noAuthorization},
	{Name: "authorization.scriptlet", Scope: Cluster, Doc: "Authorization scriptlet", Refused: noAuthorization},
	{Name: "oidc.audience", Scope: Cluster, Doc: "Audience that OpenID Connect tokens must have", Refused: noOIDC},
	{Name: "oidc.claim", Scope: Cluster, Doc: "OpenID Connect claim to use as the user name", Refused: noOIDC},
	{Name: "oidc.client.id", Scope: Cluster, Doc: "OpenID Connect client", Refused: noOIDC},
	{Name: "oidc.issuer", Scope: Cluster, Doc: "OpenID Connect provider", Refused: noOIDC},
	{Name: "oidc.scopes", Scope: Cluster, Default: "openid, offline_access", Doc: "OpenID Connect scopes", Refused: noOIDC},

	// Kept for compatibility.
	{Name: "acme.agree_tos", Scope: Cluster, Type: Bool, Default: "false", Doc: "Whether to accept the ACME terms of service", Stored: true},
	{Name: "acme.ca_url", Scope: Cluster, Default: "https://acme-v02.api.letsencrypt.org/directory", Doc: "Directory URL of the ACME service", Stored: true},
	{Name: "acme.challenge", Scope: Cluster, Default: "HTTP-01", Doc: "ACME challenge type", Values: "`DNS-01` or `HTTP-01`", Validate: oneOf("DNS-01", "HTTP-01"), Stored: true},
	{Name: "acme.domain", Scope: Cluster, Doc: "Domain of the certificate", Stored: true},
	{Name: "acme.eab.hmac", Scope: Cluster, Doc: "HMAC key for ACME external account binding", Stored: true, Secret: true},
	{Name: "acme.eab.kid", Scope: Cluster, Doc: "Key ID for ACME external account binding", Stored: true},
	{Name: "acme.email", Scope: Cluster, Doc: "Email address of the ACME account", Stored: true},
	{Name: "acme.http.port", Scope: Cluster, Default: ":80", Doc: "Listen address for the HTTP-01 challenge", Values: addressForm, Validate: anyListener, Stored: true},
	{Name: "acme.provider", Scope: Cluster, Doc: "DNS provider for the DNS-01 challenge", Stored: true},
	{Name: "acme.provider.environment", Scope: Cluster, Doc: "Environment for the DNS-01 challenge, one `NAME=value` per line", Stored: true, Secret: true},
	{Name: "acme.provider.resolvers", Scope: Cluster, Doc: "DNS resolvers for the DNS-01 challenge", Values: "comma-separated list", Stored: true},
	{Name: "backups.compression_algorithm", Scope: Cluster, Default: "gzip", Doc: "Compression algorithm for exports and stored backups", Values: compressor, Validate: compressorRule},
	{Name: "images.auto_update_cached", Scope: Cluster, Type: Bool, Default: "true", Doc: "Whether cached images are updated automatically"},
	{Name: "images.auto_update_interval", Scope: Cluster, Type: Int, Default: "6", Unit: time.Hour, Doc: "Hours between checks for image updates; 0 disables them", Values: "0 or more", Validate: atMost(time.Hour)},
	{Name: "images.compression_algorithm", Scope: Cluster, Default: "gzip", Doc: "Compression algorithm for published images", Values: compressor, Validate: compressorRule},
	{Name: "images.default_architecture", Scope: Cluster, Doc: "Architecture of the member for a new instance whose own is unknown", Values: "such as `x86_64` or `aarch64`", Validate: oneOf(architectures...)},
	{Name: "images.remote_cache_expiry", Scope: Cluster, Type: Int, Default: "10", Unit: day, Doc: "Days after which an unused cached image is deleted; 0 disables expiry", Values: "0 or more", Validate: atMost(day)},
	{Name: "instances.lxcfs.per_instance", Scope: Cluster, Type: Bool, Default: "false", Doc: "Whether to run one LXCFS per instance", Stored: true},
	{Name: "instances.nic.host_name", Scope: Cluster, Default: "random", Doc: "Naming scheme for the host-side interfaces of NICs", Values: "`random` or `mac`", Validate: oneOf("random", "mac")},
	{Name: "instances.placement.scriptlet", Scope: Cluster, Doc: "Instance placement scriptlet", Values: "Starlark with the function `instance_placement`", Validate: placementRule, Stored: true},
	{Name: "instances.tpm.platform_cert", Scope: Cluster, Doc: "Platform certificate for new TPM devices", Values: "PEM", Stored: true},
	{Name: "instances.tpm.platform_key", Scope: Cluster, Doc: "Private key of the TPM platform certificate", Values: "PEM", Stored: true, Secret: true},
	{Name: "logging.*.lifecycle.projects", Scope: Cluster, Doc: "Projects whose lifecycle events are sent to the logger", Values: "comma-separated list", Stored: true},
	{Name: "logging.*.lifecycle.types", Scope: Cluster, Doc: "Lifecycle event types sent to the logger", Values: "comma-separated list", Stored: true},
	{Name: "logging.*.logging.level", Scope: Cluster, Doc: "Minimum level sent to the logger", Values: "`debug`, `info`, `warning`, `error`", Validate: oneOf("trace", "debug", "info", "warn", "warning", "error", "fatal", "panic"), Stored: true},
	{Name: "logging.*.target.*", Scope: Cluster, Doc: "Destination of the logger: `type`, `address`, `username`, `password`, `ca_cert`, `instance`, `labels`, `facility`, `retry`", Stored: true, Secret: true},
	{Name: "logging.*.types", Scope: Cluster, Doc: "Event types sent to the logger", Values: eventTypes, Validate: eventTypesRule, Stored: true},
	{Name: "loki.api.ca_cert", Scope: Cluster, Doc: "Removed in Incus 7.3", Refused: "it was removed in Incus 7.3 and replaced by `logging.*.target.ca_cert`"},
	{Name: "loki.api.url", Scope: Cluster, Doc: "Removed in Incus 7.3", Refused: "it was removed in Incus 7.3 and replaced by `logging.*.target.address`"},
	{Name: "loki.auth.password", Scope: Cluster, Doc: "Removed in Incus 7.3", Refused: "it was removed in Incus 7.3 and replaced by `logging.*.target.password`", Secret: true},
	{Name: "loki.auth.username", Scope: Cluster, Doc: "Removed in Incus 7.3", Refused: "it was removed in Incus 7.3 and replaced by `logging.*.target.username`"},
	{Name: "loki.instance", Scope: Cluster, Doc: "Removed in Incus 7.3", Refused: "it was removed in Incus 7.3 and replaced by `logging.*.target.instance`"},
	{Name: "loki.labels", Scope: Cluster, Doc: "Removed in Incus 7.3", Refused: "it was removed in Incus 7.3 and replaced by `logging.*.target.labels`"},
	{Name: "loki.loglevel", Scope: Cluster, Doc: "Removed in Incus 7.3", Refused: "it was removed in Incus 7.3 and replaced by `logging.*.logging.level`"},
	{Name: "loki.types", Scope: Cluster, Doc: "Removed in Incus 7.3", Refused: "it was removed in Incus 7.3 and replaced by `logging.*.types`"},
	{Name: "network.hwaddr_pattern", Scope: Cluster, Default: "10:66:6a:xx:xx:xx", Doc: "Template for generated MAC addresses; each `x` is a random hexadecimal digit", Values: "MAC address with `x` placeholders", Validate: macPatternRule},
	{Name: "network.ovn.ca_cert", Scope: Cluster, Doc: "CA certificate for OVN", Values: "PEM", Stored: true},
	{Name: "network.ovn.client_cert", Scope: Cluster, Doc: "Client certificate for OVN", Values: "PEM", Stored: true},
	{Name: "network.ovn.client_key", Scope: Cluster, Doc: "Client key for OVN", Values: "PEM", Stored: true, Secret: true},
	{Name: "network.ovn.integration_bridge", Scope: Cluster, Default: "br-int", Doc: "Integration bridge for OVN networks", Stored: true},
	{Name: "network.ovn.northbound_connection", Scope: Cluster, Default: "unix:/run/ovn/ovnnb_db.sock", Doc: "Connection string of the OVN northbound database", Stored: true},
	{Name: "storage.linstor.ca_cert", Scope: Cluster, Doc: "CA certificate for LINSTOR", Values: "PEM", Stored: true},
	{Name: "storage.linstor.client_cert", Scope: Cluster, Doc: "Client certificate for LINSTOR", Values: "PEM", Stored: true},
	{Name: "storage.linstor.client_key", Scope: Cluster, Doc: "Client key for LINSTOR", Values: "PEM", Stored: true, Secret: true},
	{Name: "storage.linstor.controller_connection", Scope: Cluster, Doc: "Connection string of the LINSTOR controllers", Stored: true},
}
