package telemetry

import (
	"fmt"
	"io/fs"
	"net/http/httptest"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"granary/core/lib/golden"
)

var (
	// metricUse matches the first argument of a call to rt.Meter, the name of a counter that is passed to such a call
	// in a variable, and that of a gauge which the daemon computes on each scrape.
	metricUse = regexp.MustCompile(`\.(Count|Gauge|Observe)\("(\w+)"|"(\w+_\w+_total)"[,)]|` +
		`\b(?:g|ofCluster|ofNode|RegisterGaugeFunc)\("(\w+)"`)
	// gaugeColumns matches a list of names for RegisterGaugeTable.
	gaugeColumns = regexp.MustCompile(`var \w+Columns = \[\]string\{([^}]*)\}`)
	quotedWord   = regexp.MustCompile(`"(\w+)"`)
)

const metricsIntroduction = `# Prometheus metrics

<!-- Generated from prod/internal/telemetry/metrics.txt by: go test ./prod/internal/telemetry -update -->

Each node exports these metrics at "/metrics" on its [admin port](admin-api.md), together with the standard "process_…"
and "go_…" metrics. All names below have the prefix "granary_". A metric appears when it is first used. For setup and
recommended alerts, see [Monitoring](../how-to/monitoring.md).

Every node that stores a bucket reports it, so aggregate with "max by (bucket)". The "bucket_…" metrics cover a node's
first 1,000 buckets by name. Series with the label "bucket" are served only to requests with an
[admin token](admin-api.md#tokens), or over the local socket.
`

// TestMetricsPage checks that the catalog lists exactly the metrics in the source code, and generates their reference.
// TestMetricLabels in the repository's lints checks the labels.
func TestMetricsPage(t *testing.T) {
	types := findMetricTypes(t)
	page := metricsIntroduction
	for line := range strings.Lines(catalog) {
		cells := strings.Split(strings.TrimSpace(line), " | ")
		name, _, _ := strings.Cut(cells[0], "{")
		switch {
		case name == "" || name[0] == '#':
		case name[0] == '[':
			page += "\n## " + strings.Trim(name, "[]") + "\n\n| Metric | Type | Description |\n|---|---|---|\n"
		case len(cells) < 2 || len(cells) > 3:
			t.Errorf("metrics.txt: %s has %d columns, want 2 or 3", name, len(cells))
		case types[name] == "":
			t.Errorf("metrics.txt lists %s twice, or no code records it", name)
		default:
			page += fmt.Sprintf("| `%s` | %s | %s |\n", cells[0], types[name], describeMetric(cells[1], cells[2:]))
			delete(types, name)
		}
	}
	for name := range types {
		t.Errorf("add the metric %s to prod/internal/telemetry/metrics.txt", name)
	}
	if !t.Failed() {
		golden.Check(t, "../../../docs/reference/metrics.md", strings.ReplaceAll(page, `"`, "`"))
	}
}

// describeMetric returns a help text, followed by links to pages that are given by their paths in the repository.
func describeMetric(help string, pages []string) string {
	for _, target := range pages {
		file, _, _ := strings.Cut(target, "#")
		help += fmt.Sprintf(" See [%s](%s).", path.Base(file), path.Join("..", strings.TrimPrefix(target, "docs/")))
	}
	return help
}

// findMetricTypes returns the Prometheus type of each metric that core and prod record.
func findMetricTypes(t *testing.T) map[string]string {
	types := map[string]string{}
	add := func(name, method string) {
		switch {
		case method == "Observe":
			types[name] = "histogram"
		case method == "Count" || strings.HasSuffix(name, "_total"):
			types[name] = "counter"
		default:
			types[name] = "gauge"
		}
	}
	for _, root := range []string{"../../../core", "../.."} {
		err := filepath.WalkDir(root, func(path string, _ fs.DirEntry, err error) error {
			if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
				return err
			}
			text, err := os.ReadFile(path)
			for line := range strings.Lines(string(text)) {
				if !strings.Contains(line, `("`) && !strings.Contains(line, `_total"`) {
					continue
				}
				for _, m := range metricUse.FindAllStringSubmatch(line, -1) {
					add(m[2]+m[3]+m[4], m[1])
				}
			}
			if strings.Contains(string(text), ".RegisterGaugeTable(") {
				for _, list := range gaugeColumns.FindAllString(string(text), -1) {
					for _, m := range quotedWord.FindAllStringSubmatch(list, -1) {
						add(m[1], "Gauge")
					}
				}
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	return types
}

func TestScrapeHasHelpTexts(t *testing.T) {
	m, scrape := NewMeter(nil), httptest.NewRecorder()
	m.Count("panics_total", 1, "task", "x")
	m.RegisterGaugeFunc("encrypted", func() float64 { return 0 })
	m.RegisterGaugeTable("bucket", []string{"bucket_objects"},
		func(yield func(string, []float64) bool) { yield("photos", []float64{1}) })
	m.Handler(true).ServeHTTP(scrape, httptest.NewRequest("GET", "/metrics", nil))
	for _, want := range []string{
		"# HELP granary_panics_total Number of recovered panics",
		"# HELP granary_encrypted 1 if encryption at rest is enabled, otherwise 0.\n",
		"# HELP granary_bucket_objects Number of objects in a bucket.\n",
	} {
		if !strings.Contains(scrape.Body.String(), want) {
			t.Errorf("no %q in:\n%s", want, scrape.Body)
		}
	}
}
