package cli

import (
	"bufio"
	"fmt"
	"strconv"
	"strings"
)

// chooseMinZones returns the minimum number of zones that a new cluster waits for. In an interactive session
// it prompts for the number of zones unless a flag provides it.
func (c initCmd) chooseMinZones(a *app, interactive bool) (int, error) {
	zones := c.Zones
	if zones == 0 && c.MinZones == 0 && c.From == "" && c.Replicas > 1 && interactive {
		fmt.Fprintf(a.Err, "How many zones (sites, homes or racks) will the nodes span? [%d] ", c.Replicas)
		line, err := bufio.NewReader(a.In).ReadString('\n')
		if zones, line = c.Replicas, strings.TrimSpace(line); line != "" {
			zones, err = strconv.Atoi(line)
		}
		if err != nil || zones < 1 {
			return 0, usageError{fmt.Errorf("invalid number of zones %q: must be at least 1", line)}
		}
	}
	switch {
	case zones < 0:
		return 0, usageError{fmt.Errorf("--zones %d: must be at least 1", zones)}
	case zones >= c.Replicas:
		return c.Replicas, nil
	case zones == 1 || zones == 2:
		fmt.Fprintf(a.Err, "With %s, a zone outage can make the cluster unavailable; surviving one requires three "+
			"zones. You can add zones later.\n", formatCount(zones, "zone"))
	}
	return c.MinZones, nil // 0 also spreads replicas over zones that are added later
}
