package sched

import (
	"math/bits"
	"time"

	"granary/core/rt"
)

// CPU models the processors of a simulated node. With the zero value, computation takes no virtual time.
type CPU struct {
	Cores int                    // cores per node; 0 means 1
	Speed [rt.NumWorkKinds]int64 // throughput per core in bytes per second; 0 means instantaneous
}

// MeasuredCPU returns the CPU model of a small server with two AMD EPYC cores. The throughputs were measured
// on 1 MB inputs with the libraries that core uses.
func MeasuredCPU() CPU {
	c := CPU{Cores: 2}
	c.Speed[rt.MD5] = 550_000_000
	c.Speed[rt.SHA256] = 1_200_000_000
	c.Speed[rt.BLAKE3] = 2_500_000_000
	c.Speed[rt.Zstd] = 2_500_000_000
	return c
}

// workDuration returns the time one core needs to process the given number of bytes.
func (c *CPU) workDuration(w rt.Work, bytes int) time.Duration {
	speed := c.Speed[w]
	if speed == 0 || bytes <= 0 {
		return 0
	}
	hi, lo := bits.Mul64(uint64(bytes), uint64(time.Second))
	ns, _ := bits.Div64(hi, lo, uint64(speed))
	return time.Duration(ns)
}
