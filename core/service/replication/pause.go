package replication

import (
	"errors"
	"net/http"
	"slices"
	"strings"

	"granary/core/store/bucket"
)

// errItemsRestored stops the replication of items, which would make the destination equal to an older backup.
var errItemsRestored = errors.New("the bucket was restored from a backup, and the destination may have newer K2V " +
	"items: copy those back, then set the destination again")

// withDepartedNodes returns a copy of a target that the losses so far do not pause. It includes the removed nodes,
// because other members may know one of them as lost.
func (w *Worker) withDepartedNodes(to bucket.ReplicationTarget) *bucket.ReplicationTarget {
	var ids []string
	for _, id := range slices.Concat(w.DepartedNodes()) {
		ids = append(ids, id.Short())
	}
	to.DepartedNodes = strings.Join(ids, " ")
	return &to
}

// suspendableClient sends requests to a target unless replication is paused. It checks every request, because a task
// that began before a loss of data may read the source after it.
type suspendableClient struct {
	w  *Worker
	to bucket.ReplicationTarget
}

// Do implements outbound.Client.
func (c suspendableClient) Do(r *http.Request) (*http.Response, error) {
	if err := c.w.CheckResumed(r.Context(), c.to); err != nil {
		if r.Body != nil {
			r.Body.Close()
		}
		return nil, err
	}
	return c.w.HTTP.Do(r)
}
