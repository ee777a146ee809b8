// Package metrics describes this member to Prometheus.
//
// Events are counted when they occur. All other values are read from the replicated state and the host at each
// scrape, so that no series outlives its member or container. Only the leader has series for each member: their
// number grows with the cluster, and not with its square.
//
// The package does not authorize; the caller of Write passes the permissions in a Scrape.
package metrics

import (
	"context"
	"errors"
	"io"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/common/expfmt"

	"incusd/api"
	"incusd/internal/host/storage"
	"incusd/internal/raftstore"
	"incusd/internal/server/webhook"
	"incusd/internal/trust"
)

// ContentType is that of what Write writes.
const ContentType = "text/plain; version=0.0.4"

// A Config has the sources of what is not in the replicated state.
type Config struct {
	// ID returns the ID of this member.
	ID func() string
	// Report describes this member without asking others.
	Report func() api.MemberReport
	// Health returns what the leader knows about the members. It is called on the leader only.
	Health func(context.Context, *raftstore.View) (api.ClusterHealth, error)
	// Operations returns how many operations this member has.
	Operations func() int
	// Webhooks, if set, returns the counts of this member's notifications.
	Webhooks func() []webhook.Counts
	// Pools, if set, measures this member's storage pools, by name.
	Pools func(context.Context) map[string]storage.Space
}

// Metrics are those of one daemon. The methods may be called from any goroutine.
type Metrics struct {
	cfg     Config
	begun   time.Time
	counted *prometheus.Registry

	requests, operations *prometheus.CounterVec
	joins                prometheus.Counter
	writes, commits      prometheus.Histogram

	mu   sync.Mutex
	ends trust.Ends
}

// New returns metrics in which nothing is counted yet.
func New(cfg Config) *Metrics {
	counters := func(name, help string, labels ...string) *prometheus.CounterVec {
		return prometheus.NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, labels)
	}
	times := func(name, help string) prometheus.Histogram {
		return prometheus.NewHistogram(prometheus.HistogramOpts{Name: name, Help: help, Buckets: prometheus.ExponentialBuckets(0.00025, 2, 16)})
	}
	m := &Metrics{
		cfg: cfg, begun: time.Now(), counted: prometheus.NewRegistry(), ends: make(trust.Ends),
		requests:   counters("incus_api_requests_total", "Number of requests handled by this member.", "method", "route", "code"),
		operations: counters("incus_operations_ended_total", "Number of operations completed on this member.", "status"),
		joins: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "incus_cluster_joins_total", Help: "Number of joins observed by this member.",
		}),
		writes:  times("incus_cluster_disk_write_seconds", "Latency of durable Raft log writes on this member."),
		commits: times("incus_cluster_commit_seconds", "Commit latency of changes proposed by this member."),
	}
	for _, status := range []api.StatusCode{api.Success, api.Failure, api.Cancelled} {
		m.operations.WithLabelValues(strings.ToLower(status.String()))
	}
	m.counted.MustRegister(m.requests, m.operations, m.joins, m.writes, m.commits,
		collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	return m
}

// Answered counts a request. route is the pattern of its path, and not the path.
func (m *Metrics) Answered(method, route string, code int) {
	m.requests.WithLabelValues(method, route, strconv.Itoa(code)).Inc()
}

// OperationEnded counts an operation by its final status.
func (m *Metrics) OperationEnded(status api.StatusCode) {
	m.operations.WithLabelValues(strings.ToLower(status.String())).Inc()
}

// Joined counts a new member.
func (m *Metrics) Joined() { m.joins.Inc() }

// Wrote records how long a write to the replicated log has taken.
func (m *Metrics) Wrote(took time.Duration) { m.writes.Observe(took.Seconds()) }

// Committed records how long a proposal has taken.
func (m *Metrics) Committed(took time.Duration) { m.commits.Observe(took.Seconds()) }

// A Scrape says what one caller gets.
type Scrape struct {
	View      *raftstore.View
	Instances []Instance
	// Writable is true if changes can be made through this member. It is not set for a restricted scrape.
	Writable bool
	// Restricted omits the series about other projects and about the host.
	Restricted bool
	// Projects, unless it is nil, selects the projects whose containers and backups are described. It also omits the repositories.
	Projects []string
}

// Shows reports whether the scrape describes a project.
func (s Scrape) Shows(project string) bool {
	return s.Projects == nil || slices.Contains(s.Projects, project)
}

// Write writes the metrics in the text format. If some of them cannot be collected, it writes the others and fails.
func (m *Metrics) Write(ctx context.Context, w io.Writer, scrape Scrape) error {
	var now samples
	now.addQuorum(scrape, m.cfg.ID())
	now.addInstances(scrape.Instances)
	now.addOutages(scrape, m.cfg.ID())
	now.addHealth(scrape.Instances)
	now.addBackups(scrape.View.View, scrape.Shows, time.Now())
	if scrape.Projects == nil {
		now.addBackupRepositories(scrape.View.View, time.Now())
	}
	read := prometheus.NewRegistry()
	sources := prometheus.Gatherers{read}
	if !scrape.Restricted {
		now.gauge("incus_cluster_writable", "1 if changes can be committed through this member, otherwise 0.", one(scrape.Writable))
		m.addCluster(ctx, &now, scrape.View)
		m.addMember(&now, scrape.View)
		if m.cfg.Pools != nil {
			now.addPoolSpace(m.cfg.Pools(ctx))
		}
		sources = append(sources, m.counted)
	}
	read.MustRegister(now)
	families, incomplete := sources.Gather()
	for _, family := range families {
		if _, err := expfmt.MetricFamilyToText(w, family); err != nil {
			return err
		}
	}
	_, err := io.WriteString(w, "# EOF\n")
	return errors.Join(incomplete, err)
}
