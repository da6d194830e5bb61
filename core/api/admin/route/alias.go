package route

import (
	"context"
	"net/http"
	"strings"
)

// bucketPattern is a part of the path of every operation on one bucket.
const bucketPattern = "/buckets/{name}"

// RequireOwnName sets Description.NeedsOwnName. It may be called only during package initialization.
func RequireOwnName(operations ...AnyOperation) {
	for _, o := range operations {
		o.describe().NeedsOwnName = true
	}
}

// resolveAlias replaces an alias in the path parameter of a request with the bucket's own name, so that no handler sees
// an alias.
func (router *Router) resolveAlias(ctx context.Context, d *Description, r *http.Request) error {
	if !strings.Contains(d.Path, bucketPattern) {
		return nil
	}
	given := r.PathValue("name")
	name, err := router.auth.OwnBucketName(ctx, given)
	if err != nil {
		return err
	}
	if name != given && d.NeedsOwnName {
		e := BadRequest("%s is an alias of the bucket %s", given, name)
		e.Hint = "to remove only this name, run granary bucket unalias " + given + "; to delete data, name the bucket"
		return e
	}
	r.SetPathValue("name", name)
	return nil
}
