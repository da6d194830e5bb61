package study

import (
	"strings"
	"testing"
)

func TestSystemsHaveOnlyTheirOwnSettings(t *testing.T) {
	var output strings.Builder
	r := mustRun(t, writeStudy(t, `topology = "3dc-100ms-flat"
		duration = "3s"
		seeds = 1
		systems = [{ type = "local" }, { type = "quorum", r = "$r", w = "$w" }]
		clients = [{ name = "c", at = ["a1"], rate = 10, arrivals = "regular", mix = { get = 100 }, keys = 1 }]
		sweep = { r = [2, 3], w = [5, 6] }`), Options{Stores: localStores, Progress: &output, PDF: true})
	checkContains(t, r.readText(t, "c-get-p50.svg"), ">local, has no r<", ">quorum, w 5<")
	distribution := r.readText(t, "c-get-distribution.svg")
	checkContains(t, distribution, ">local<", ">quorum, r 3, w 6<")
	if strings.Contains(distribution, "1,000") || strings.Count(output.String(), "\nlocal ") != 1 {
		t.Errorf("the axis exceeds 100 %%, or the table repeats a system:\n%s", &output)
	}
	checkContains(t, r.readText(t, "c-get-p50.pdf"), "%PDF-")
}

func TestTextStaysText(t *testing.T) {
	r := mustRun(t, writeStudy(t, `topology = "lan"
		duration = "3s"
		seeds = 1
		systems = [{ name = "=1+1", type = "local" }, { name = "{x} <b>", type = "local" }]
		clients = [{ name = "c", rate = 10, mix = { put = 100 } }]
		sweep.who = ['say "hi"']
		[[figure]]
		file = "own.svg"
		data = "summary.csv"
		kind = "bars"
		title = "$5 or $$x, $who"
		x = { category = "{system}", label = "system" }
		y = { label = "latency" }
		series = [{ where = { system = "=1+1" }, y = "p50_ms" }]`), Options{Stores: localStores})
	checkContains(t, r.readText(t, "summary.csv"), "\n'=1+1,")
	checkContains(t, r.readText(t, "own.svg"), "$5 or $x, say &#34;hi&#34;", ">=1+1<")
	checkContains(t, r.readText(t, "c-put-time.svg"), "{x} &lt;b&gt;")
	if strings.Contains(r.readText(t, "report.html"), "<b>") {
		t.Error("a name has become markup")
	}
}
