package daemon

import "granary/core/node"

// NodeForTest returns the running node, for checks of stored state that no API shows.
func (d *Daemon) NodeForTest() *node.Node { return d.node }
