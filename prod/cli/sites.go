package cli

import (
	"bufio"
	"fmt"
	"strconv"
	"strings"
)

// minZones returns the number of zones that a new cluster waits for. If no flag says how many sites there
// will be, and a person is there, it asks.
func (c initCmd) minZones(a *app, person bool) (int, error) {
	sites := c.Zones
	if sites == 0 && c.MinZones == 0 && c.From == "" && c.Replicas > 1 && person {
		fmt.Fprintf(a.Err, "How many zones (sites, homes or racks) will the nodes span? [%d] ", c.Replicas)
		line, err := bufio.NewReader(a.In).ReadString('\n')
		if sites, line = c.Replicas, strings.TrimSpace(line); line != "" {
			sites, err = strconv.Atoi(line)
		}
		if err != nil || sites < 1 {
			return 0, usageError{fmt.Errorf("invalid number of zones %q: must be at least 1", line)}
		}
	}
	switch {
	case sites < 0:
		return 0, usageError{fmt.Errorf("--zones %d: must be at least 1", sites)}
	case sites >= c.Replicas:
		return c.Replicas, nil
	case sites == 1 || sites == 2:
		fmt.Fprintf(a.Err, "With %s, a zone outage can make the cluster unavailable; surviving one requires three "+
			"zones. You can add zones later.\n", plural(sites, "zone"))
	}
	return c.MinZones, nil // 0 spreads the copies over sites that come later, too
}
