package load

import (
	"strings"
	"testing"

	"granary/bench/report"
)

func TestTableComparesMediansWithTheBestPeer(t *testing.T) {
	r := &report.Results{}
	for system, values := range map[report.System][]float64{
		report.Current: {1, 2, 90},
		report.Garage:  {8},
		report.MinIO:   {4},
	} {
		for _, value := range values {
			report.Trial{Results: r, Scenario: "s3", System: system}.Add("GET"+cpuTime, value)
		}
	}
	want := "| s3 | GET, CPU ms | 2 |  |  | MinIO 4 | 0.50 |\n"
	if got := formatTable(r); !strings.HasSuffix(got, want) {
		t.Errorf("want %q in\n%s", want, got)
	}
}
