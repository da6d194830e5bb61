package world

import (
	"time"

	"granary/core/s3/auth"
	"granary/core/store/identity"
	"granary/sim/wire"
)

// S3Client returns a client that signs with key and reaches each machine, by its index, without network
// delay. It must be used from tasks outside the cluster.
func (w *World) S3Client(key identity.Key, timeout time.Duration) wire.S3Client {
	return wire.S3Client{
		Client:  wire.Client{Sched: w.Sched, Env: w.Env},
		Signer:  auth.Signer{Key: auth.KeyID(key.ID), Secret: auth.Secret(key.Secret), Region: Region, Service: "s3"},
		Serve:   w.ServeS3,
		Host:    "sim",
		Timeout: timeout,
	}
}
