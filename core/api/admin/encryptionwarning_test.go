package admin

import (
	"strings"
	"testing"

	"granary/core/cluster/membership"
)

// Only a node that stores data, or is about to, makes the lack of encryption on the others a warning.
func TestEncryptionWarningIgnoresFormerNodes(t *testing.T) {
	for name, tt := range map[string]struct {
		node membership.NodeStatus
		want bool
	}{
		"joined":  {node: membership.NodeStatus{Capacity: 1}, want: true},
		"retired": {node: membership.NodeStatus{}, want: false},
		"removed": {node: membership.NodeStatus{Partitions: 1, Removed: true, Lost: true}, want: false},
	} {
		w := halved()
		w.cluster.status.Nodes[0].Partitions = 1
		tt.node.Member = membership.MemberInfo{Name: name, Encrypted: true}
		w.cluster.status.Nodes = append(w.cluster.status.Nodes, tt.node)
		if code, text := w.do(t, "GET", "/v1/status", "", nil); code != 200 ||
			strings.Contains(text, "without encryption") != tt.want {
			t.Errorf("%s: %d %s", name, code, text)
		}
	}
}
