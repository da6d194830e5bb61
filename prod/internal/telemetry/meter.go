package telemetry

import (
	"fmt"
	"iter"
	"net/http"
	"slices"
	"strings"
	"sync"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	dto "github.com/prometheus/client_model/go"

	"granary/core/rt"
)

// seriesMax is the maximum number of series per metric. Further series are dropped.
const seriesMax = 1000

// metricsMax is the maximum number of metric names.
const metricsMax = 1000

// prefix is prepended to every metric name.
const prefix = "granary_"

// Meter implements rt.Meter with a private Prometheus registry. The first use of a metric fixes its type and
// label names. Updating an existing series does not allocate. It is safe for concurrent use.
type Meter struct {
	fullHandler, publicHandler http.Handler // see Handler

	registry *prometheus.Registry
	log      rt.Logger

	mu       sync.RWMutex
	metrics  map[string]*metricFamily
	reported map[string]bool // metrics whose misuse has been logged
}

var _ rt.Meter = (*Meter)(nil)

type metricKind string

const (
	counter   metricKind = "counter"
	gauge     metricKind = "gauge"
	histogram metricKind = "histogram"
)

// metricFamily holds all series of one metric name.
type metricFamily struct {
	kind   metricKind
	labels []string
	vec    *prometheus.MetricVec

	mu     sync.RWMutex
	series map[string]any // by label values; a prometheus.Counter, Gauge or Observer
}

// NewMeter returns a Meter that includes the process and Go runtime metrics. Misuse is reported to log.
func NewMeter(log rt.Logger) *Meter {
	m := &Meter{
		registry: prometheus.NewRegistry(),
		log:      log,
		metrics:  map[string]*metricFamily{},
		reported: map[string]bool{},
	}
	m.registry.MustRegister(collectors.NewGoCollector(),
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	options := promhttp.HandlerOpts{MaxRequestsInFlight: 4}
	m.fullHandler = promhttp.HandlerFor(m.registry, options)
	m.publicHandler = promhttp.HandlerFor(prometheus.GathererFunc(m.gatherWithoutBuckets), options)
	return m
}

// Handler serves the metrics in the Prometheus exposition formats. Unless withBuckets is set, it omits those with the
// label bucket, which reveal the names and sizes of the tenants' buckets.
func (m *Meter) Handler(withBuckets bool) http.Handler {
	if withBuckets {
		return m.fullHandler
	}
	return m.publicHandler
}

func (m *Meter) gatherWithoutBuckets() ([]*dto.MetricFamily, error) {
	namesBucket := func(series *dto.Metric) bool {
		return slices.ContainsFunc(series.Label, func(l *dto.LabelPair) bool { return l.GetName() == "bucket" })
	}
	families, err := m.registry.Gather()
	return slices.DeleteFunc(families,
		func(f *dto.MetricFamily) bool { return slices.ContainsFunc(f.Metric, namesBucket) }), err
}

// RegisterGaugeFunc registers a gauge that calls f on each scrape. Registering a name twice is logged as misuse.
func (m *Meter) RegisterGaugeFunc(name string, f func() float64) {
	m.register(name, prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: prefix + name, Help: findHelpText(name)}, f))
}

// register adds a collector to the registry, and logs a refusal as misuse of the named metric.
func (m *Meter) register(name string, c prometheus.Collector) {
	if err := m.registry.Register(c); err != nil {
		m.reportMisuse(name, err.Error())
	}
}

// RegisterCounterFunc is like RegisterGaugeFunc for a value that never decreases.
func (m *Meter) RegisterCounterFunc(name string, f func() float64) {
	opts := prometheus.CounterOpts{Name: prefix + name, Help: findHelpText(name)}
	m.register(name, prometheus.NewCounterFunc(opts, f))
}

// RegisterGaugeTable registers one gauge per column, all with the same label. On each scrape, rows yields
// each label value
// with one number per column, so a series disappears together with its subject. Only the first seriesMax rows
// are exported.
func (m *Meter) RegisterGaugeTable(label string, columns []string, rows iter.Seq2[string, []float64]) {
	t := tableCollector{m: m, name: columns[0], rows: rows}
	for _, name := range columns {
		t.columns = append(t.columns, prometheus.NewDesc(prefix+name, findHelpText(name), []string{label}, nil))
	}
	m.register(t.name, t)
}

// tableCollector is the prometheus.Collector behind RegisterGaugeTable.
type tableCollector struct {
	m       *Meter
	name    string // name of the first column, for misuse reports
	columns []*prometheus.Desc
	rows    iter.Seq2[string, []float64]
}

// Describe implements prometheus.Collector.
func (t tableCollector) Describe(to chan<- *prometheus.Desc) {
	for _, c := range t.columns {
		to <- c
	}
}

// Collect implements prometheus.Collector. It emits one gauge sample per row and column, for at most
// seriesMax rows.
func (t tableCollector) Collect(to chan<- prometheus.Metric) {
	n := 0
	for value, numbers := range t.rows {
		n++
		if n > seriesMax {
			t.m.reportMisuse(t.name, fmt.Sprintf("exceeds the limit of %d rows; further rows are dropped", seriesMax))
			break
		}
		for i, number := range numbers {
			to <- prometheus.MustNewConstMetric(t.columns[i], prometheus.GaugeValue, number, value)
		}
	}
}

// Count implements rt.Meter. A negative delta is logged as misuse and dropped.
func (m *Meter) Count(name string, delta float64, labels ...string) {
	if !(delta >= 0) {
		m.reportMisuse(name, fmt.Sprintf("invalid counter increment %v", delta))
		return
	}
	if s, ok := m.findOrCreateSeries(name, counter, labels).(prometheus.Counter); ok {
		s.Add(delta)
	}
}

// Gauge implements rt.Meter.
func (m *Meter) Gauge(name string, value float64, labels ...string) {
	if s, ok := m.findOrCreateSeries(name, gauge, labels).(prometheus.Gauge); ok {
		s.Set(value)
	}
}

// Observe implements rt.Meter.
func (m *Meter) Observe(name string, value float64, labels ...string) {
	if s, ok := m.findOrCreateSeries(name, histogram, labels).(prometheus.Observer); ok {
		s.Observe(value)
	}
}

// findOrCreateSeries returns the series for the given labels, creating it if needed. It returns nil after misuse.
func (m *Meter) findOrCreateSeries(name string, kind metricKind, labels []string) any {
	m.mu.RLock()
	x := m.metrics[name]
	m.mu.RUnlock()
	if x == nil {
		x = m.createMetric(name, kind, labels)
		if x == nil {
			return nil
		}
	}
	if x.kind != kind || !x.hasLabelNames(labels) {
		m.reportMisuse(name, fmt.Sprintf("is a %s with labels %q and was used as a %s with %q", x.kind, x.labels, kind,
			everyOtherElement(labels, 0)))
		return nil
	}

	var buf [128]byte
	key := buf[:0]
	for i := 1; i < len(labels); i += 2 {
		key = append(append(key, labels[i]...), 0xff)
	}

	x.mu.RLock()
	s := x.series[string(key)]
	x.mu.RUnlock()
	if s != nil {
		return s
	}

	s, err := x.addSeries(string(key), everyOtherElement(labels, 1))
	if err != nil {
		m.reportMisuse(name, err.Error())
		return nil
	}
	return s
}

// hasLabelNames reports whether the name-value pairs in labels match the metric's label names, in order.
func (f *metricFamily) hasLabelNames(labels []string) bool {
	if len(labels) != 2*len(f.labels) {
		return false
	}
	for i, name := range f.labels {
		if labels[2*i] != name {
			return false
		}
	}
	return true
}

// addSeries creates the series with the given label values, unless it exists.
func (f *metricFamily) addSeries(key string, values []string) (s any, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if s := f.series[key]; s != nil {
		return s, nil
	}
	if len(f.series) >= seriesMax {
		return nil, fmt.Errorf("exceeds the limit of %d series; further series are dropped", seriesMax)
	}

	for i, v := range values {
		values[i] = strings.ToValidUTF8(v, "\uFFFD")
	}
	s, err = f.vec.GetMetricWithLabelValues(values...)
	if err != nil {
		return nil, err
	}
	f.series[key] = s
	return s, nil
}

// createMetric registers a metric. It returns nil after misuse.
func (m *Meter) createMetric(name string, kind metricKind, labels []string) *metricFamily {
	if len(labels)%2 != 0 {
		m.reportMisuse(name, "a label has no value")
		return nil
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	if x := m.metrics[name]; x != nil {
		return x
	}
	if len(m.metrics) >= metricsMax {
		m.reportMisuseLocked(name, fmt.Sprintf("exceeds the limit of %d metrics", metricsMax))
		return nil
	}

	x := &metricFamily{kind: kind, labels: everyOtherElement(labels, 0), series: map[string]any{}}
	full, help := prefix+name, findHelpText(name)
	switch kind {
	case counter:
		x.vec = prometheus.NewCounterVec(prometheus.CounterOpts{Name: full, Help: help}, x.labels).MetricVec
	case gauge:
		x.vec = prometheus.NewGaugeVec(prometheus.GaugeOpts{Name: full, Help: help}, x.labels).MetricVec
	case histogram:
		x.vec = prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name:    full,
			Help:    help,
			Buckets: histogramBuckets(name),
		}, x.labels).MetricVec
	}

	if err := m.registry.Register(x.vec); err != nil {
		m.reportMisuseLocked(name, err.Error())
		return nil
	}
	m.metrics[name] = x
	return x
}

// histogramBuckets chooses a histogram's bucket bounds from the unit suffix of its name.
func histogramBuckets(name string) []float64 {
	switch {
	case strings.HasSuffix(name, "_seconds"):
		return []float64{.0005, .001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10, 30}
	case strings.HasSuffix(name, "_bytes"):
		return prometheus.ExponentialBuckets(1<<10, 4, 11) // 1 KiB to 1 GiB
	}
	return prometheus.ExponentialBuckets(1, 2, 13)
}

func everyOtherElement(list []string, from int) []string {
	out := make([]string, 0, len(list)/2)
	for i := from; i < len(list); i += 2 {
		out = append(out, list[i])
	}
	return slices.Clip(out)
}

// reportMisuse logs the misuse of a metric, once per metric name.
func (m *Meter) reportMisuse(name, problem string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.reportMisuseLocked(name, problem)
}

func (m *Meter) reportMisuseLocked(name, problem string) {
	if m.reported[name] || len(m.reported) >= metricsMax {
		return
	}
	m.reported[name] = true
	if m.log != nil {
		m.log.Error("invalid use of a metric", "metric", name, "fault", problem)
	}
}
