package replication

import (
	"fmt"
	"net/http"
	"slices"
	"strings"

	"granary/core/store/bucket"
)

// After nodes were declared lost, the source may lack data or have older values, and the destination may hold the
// last copy. Replication cannot tell such a difference from a client's change, so it is suspended until an operator
// sets the destination again.

// withDepartedNodes returns a copy of a target that the losses so far do not suspend. It includes the removed nodes,
// because other members may know one of them as lost.
func (w *Worker) withDepartedNodes(to bucket.ReplicationTarget) *bucket.ReplicationTarget {
	var ids []string
	for _, id := range slices.Concat(w.DepartedNodes()) {
		ids = append(ids, id.Short())
	}
	to.DepartedNodes = strings.Join(ids, " ")
	return &to
}

// checkNotSuspended returns an error if a node was declared lost after the target was set, or if all
// replication is paused.
func (w *Worker) checkNotSuspended(to bucket.ReplicationTarget) error {
	lost, _ := w.DepartedNodes()
	for _, id := range lost {
		if !strings.Contains(to.DepartedNodes, id.Short()) {
			return fmt.Errorf("suspended because node %s was declared lost, and the destination may have data that "+
				"this cluster lacks: copy that data back, and then set the destination again", id.Short())
		}
	}
	return w.CheckResumed()
}

// suspendableClient sends requests to a target unless it is suspended. It checks every request, because a task that
// began before the loss may read the source after it.
type suspendableClient struct {
	w  *Worker
	to bucket.ReplicationTarget
}

// Do implements outbound.Client.
func (c suspendableClient) Do(r *http.Request) (*http.Response, error) {
	if err := c.w.checkNotSuspended(c.to); err != nil {
		if r.Body != nil {
			r.Body.Close()
		}
		return nil, err
	}
	return c.w.HTTP.Do(r)
}
