package study

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"granary/netsim"
)

// describeNetwork returns the tables of the report that show the network as the runs had it.
func (s *study) describeNetwork() [][][]string {
	return [][][]string{
		s.tabulate((*variant).describePaths, "clients at", "to", "delay", "jitter", "loss", "bandwidth", "extra delay"),
		s.tabulate((*variant).describeZones, "zone", "up", "down", "up queue", "down queue", "also"),
	}
}

// tabulate returns the distinct lines of all variants, with the variables that affect them and the systems that have
// them. The first line has the headings.
func (s *study) tabulate(describe func(*variant) [][]string, headings ...string) [][]string {
	described := map[*variant][][]string{}
	for _, v := range s.variants {
		described[v] = describe(v)
	}
	var variables []int
	var names []string
	for k, x := range s.variables {
		if s.affects(k, func(v *variant) string { return fmt.Sprint(described[v]) }) {
			variables, names = append(variables, k), append(names, x.name)
		}
	}

	table, systems := [][]string{slices.Concat(names, headings, []string{"systems"})}, map[string][]string{}
	for _, v := range s.variants {
		var values []string
		for _, k := range variables {
			values = append(values, v.values[k])
		}
		for _, cells := range described[v] {
			line := slices.Concat(values, cells)
			key := fmt.Sprintf("%q", line)
			if systems[key] == nil {
				table = append(table, line)
			}
			if !slices.Contains(systems[key], v.System.Name) {
				systems[key] = append(systems[key], v.System.Name)
			}
		}
	}
	for i, line := range table[1:] {
		table[i+1] = append(line, strings.Join(systems[fmt.Sprintf("%q", line)], ", "))
	}
	return table
}

// describePaths returns a line for each node with clients, and for each set of nodes to which it has equal paths.
func (v *variant) describePaths() (lines [][]string) {
	model, _ := netsim.NewModel(v.network) // the topology is valid
	for _, from := range v.network.Nodes {
		if !slices.ContainsFunc(v.Clients, func(g clientGroup) bool { return slices.Contains(g.At, from.Name) }) {
			continue
		}
		first := len(lines)
		for _, to := range v.network.Nodes {
			if to == from {
				continue
			}
			out, _ := model.Path(from.Name, to.Name)
			back, _ := model.Path(to.Name, from.Name)
			cells, cellsBack := describePath(out), describePath(back)
			for i := range cells {
				if cells[i] != cellsBack[i] {
					cells[i] += ", back " + cellsBack[i]
				}
			}
			isSame := func(line []string) bool { return slices.Equal(line[2:], cells) }
			if i := slices.IndexFunc(lines[first:], isSame); i >= 0 {
				lines[first+i][1] += ", " + to.Name
			} else {
				lines = append(lines, append([]string{from.Name, to.Name}, cells...))
			}
		}
	}
	return lines
}

func describePath(p netsim.Path) []string {
	loss := fmt.Sprint(100*float64(p.Loss)/float64(netsim.TotalLoss), "%")
	return []string{p.Delay.String(), p.Jitter.String(), loss, p.Bandwidth.String(), describeExtra(p.Extra)}
}

func describeExtra(d *netsim.DelayDistribution) string {
	if d == nil {
		return "none"
	}
	return fmt.Sprint("up to ", d.Percentiles[len(d.Percentiles)-1].Delay)
}

func (v *variant) describeZones() (lines [][]string) {
	for _, z := range v.network.Zones {
		var also []string
		note := func(isPresent bool, text string) {
			if isPresent {
				also = append(also, text)
			}
		}
		note(z.DelaySchedule != nil, "delay "+describeSchedule(z.DelaySchedule, ""))
		note(z.Extra != nil, "stalls "+describeExtra(z.Extra))
		note(z.Bursts != netsim.LossBursts{}, "bursts of loss")
		note(z.Reorder != netsim.Reordering{}, "reordering")
		note(z.CrossTraffic != netsim.CrossTraffic{}, "cross traffic")
		note(z.NAT, "NAT")
		up, down := z.Queues()
		lines = append(lines, []string{
			z.Name, describeSchedule(z.UpSchedule, z.Up.String()), describeSchedule(z.DownSchedule, z.Down.String()),
			describeQueue(up), describeQueue(down), strings.Join(also, ", "),
		})
	}
	return lines
}

// describeSchedule returns the range of a schedule's values, or the constant if there is no schedule.
func describeSchedule[T netsim.BitRate | time.Duration](s *netsim.Schedule[T], constant string) string {
	if s == nil {
		return constant
	}
	byValue := func(a, b netsim.Step[T]) int { return cmp.Compare(a.Value, b.Value) }
	var low any = 0 // a rate of 0 is an outage here, but would be printed as unlimited
	if value := slices.MinFunc(s.Steps, byValue).Value; value > 0 {
		low = value
	}
	return fmt.Sprintf("%v to %v", low, slices.MaxFunc(s.Steps, byValue).Value)
}

func describeQueue(d time.Duration) string {
	if d == 0 {
		return "unlimited"
	}
	return d.String()
}
