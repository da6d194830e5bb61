package main

import (
	"bytes"
	"fmt"
	"math"
	"time"
)

// header names the columns of data.csv. stale_low and stale_high are the 95 % confidence interval, model is
// the predicted number of stale reads (empty if there is no prediction), and times are in ms.
const header = "write,read,jitter_ms,reads,stale,stale_low,stale_high,model," +
	"write_min_ms,write_mean_ms,write_max_ms,read_min_ms,read_mean_ms,read_max_ms\n"

// resultsCSV formats the results as CSV, in the given order.
func resultsCSV(p params, results []result) []byte {
	var b bytes.Buffer
	b.WriteString(header)
	for _, c := range results {
		low, high := wilsonInterval(c.stale, p.reads)
		model := ""
		if p.zones == modelZones || c.size.alwaysIntersect(p.zones) {
			model = fmt.Sprintf("%.0f", predictedStaleFraction(p, c.size, c.jitter)*float64(p.reads))
		}
		fmt.Fprintf(&b, "%d,%d,%d,%d,%d,%.0f,%.0f,%s,%s,%s\n", c.size.write, c.size.read,
			c.jitter.Milliseconds(), p.reads, c.stale, low, high, model,
			c.write.formatCSV(p.reads), c.read.formatCSV(p.reads))
	}
	return b.Bytes()
}

func (s durationStats) formatCSV(n int) string {
	ms := func(d time.Duration) string {
		us := d.Round(time.Microsecond).Microseconds()
		return fmt.Sprintf("%d.%03d", us/1000, us%1000)
	}
	return ms(s.min) + "," + ms(s.sum/time.Duration(n)) + "," + ms(s.max)
}

// wilsonInterval returns the 95 % confidence interval for count occurrences in n trials.
//
// Source: E. B. Wilson, "Probable inference, the law of succession, and statistical inference", 1927.
func wilsonInterval(count, n int) (low, high float64) {
	const z = 1.96
	total := float64(n)
	share := float64(count) / total
	scale := 1 + z*z/total
	middle := (share + z*z/(2*total)) / scale
	half := z / scale * math.Sqrt(share*(1-share)/total+z*z/(4*total*total))
	return max(middle-half, 0) * total, min(middle+half, 1) * total
}
