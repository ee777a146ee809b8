package metrics

import "github.com/prometheus/client_golang/prometheus"

// samples are values that were read at one moment. Labels are given as pairs of names and values.
type samples []prometheus.Metric

func (s *samples) gauge(name, help string, value float64, labels ...string) {
	s.add(prometheus.GaugeValue, name, help, value, labels)
}

func (s *samples) counter(name, help string, value float64, labels ...string) {
	s.add(prometheus.CounterValue, name, help, value, labels)
}

func (s *samples) add(kind prometheus.ValueType, name, help string, value float64, labels []string) {
	pairs := make(prometheus.Labels, len(labels)/2)
	for i := 0; i+1 < len(labels); i += 2 {
		pairs[labels[i]] = labels[i+1]
	}
	desc := prometheus.NewDesc(name, help, nil, pairs)
	metric, err := prometheus.NewConstMetric(desc, kind, value)
	if err != nil { // a container can give its interface a name that is no text
		metric = prometheus.NewInvalidMetric(desc, err)
	}
	*s = append(*s, metric)
}

// Describe implements prometheus.Collector. It announces nothing, so the registry checks the samples as they come.
func (samples) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (s samples) Collect(to chan<- prometheus.Metric) {
	for _, metric := range s {
		to <- metric
	}
}

func one(is bool) float64 {
	if is {
		return 1
	}
	return 0
}
