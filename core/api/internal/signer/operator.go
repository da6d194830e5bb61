package signer

import (
	"context"

	"granary/core/store/identity"
)

// Operator is the sender of an S3 request that arrived through the admin API. All fields are required.
type Operator struct {
	// ID takes the place of the access key ID, for example in the audit log.
	ID identity.KeyID
	// ChooseOwner returns the access key that is to own a new bucket. Its error is shown to the operator.
	ChooseOwner func(ctx context.Context, bucket string) (identity.KeyID, error)
	// Revoked reports whether the operator's token has been deleted or has expired. It must not block, and is
	// called concurrently with the request.
	Revoked func() bool
}
