package main

import (
	"fmt"
	"strings"

	"granary/core/layout"
	"granary/core/layout/plan"
)

const terabyte = 1_000_000_000_000

// clusters lists the capacity of each node in terabytes, by zone.
var clusters = []struct {
	name  string
	zones [][]uint64
}{
	{"talk", [][]uint64{{20}, {20, 10, 10}, {5, 5, 5}}},
	{"4/8/16", [][]uint64{{4}, {8}, {16}}},
	{"4 x 8", [][]uint64{{8}, {8}, {8}, {8}}},
	{"4/8/8/16", [][]uint64{{4}, {8}, {8}, {16}}},
	{"5 x 8", [][]uint64{{8}, {8}, {8}, {8}, {8}}},
	{"4/6/8/12/16", [][]uint64{{4}, {6}, {8}, {12}, {16}}},
	{"6 x 8", [][]uint64{{8}, {8}, {8}, {8}, {8}, {8}}},
}

// capacityCSV returns the usable capacity of each cluster with each code that the planner lists for it.
func capacityCSV() (string, error) {
	var b strings.Builder
	b.WriteString("cluster,code,usable_tb,spare\n")
	for _, c := range clusters {
		in := plan.ReportInput{Params: layout.DefaultParams()}
		for z, nodes := range c.zones {
			for n, capacity := range nodes {
				in.Roles = append(in.Roles, layout.Role{
					Node:     layout.NodeIDFromName(fmt.Sprint(z, "-", n)),
					Zone:     layout.ZoneName(fmt.Sprint("zone", z)),
					Capacity: capacity * terabyte,
				})
			}
		}
		report, err := plan.BuildReport(in)
		if err != nil {
			return "", err
		}
		for _, o := range report.Codes {
			fmt.Fprintf(&b, "%s,%s,%.1f,%d\n", c.name, o.Code, float64(o.Usable)/terabyte, o.Spare)
		}
	}
	return b.String(), nil
}
