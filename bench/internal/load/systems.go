package load

import (
	"context"

	"granary/bench/cluster"
)

// system is a store with which this build can be compared. The zero value is this build.
type system struct {
	name       string // of its flag and its report
	title      string
	versionArg string
	settings   string // a sentence for the report: what it syncs and compresses
	// start starts one or three nodes. It is nil for granary.
	start func(ctx context.Context, o cluster.Options, nodes int) (*cluster.Cluster, error)
}

var comparedSystems = []system{
	{name: "before", title: "an older build", versionArg: "version", settings: "Both sync what they acknowledge."},
	{name: "garage", title: "Garage", versionArg: "--version", start: startGarage,
		settings: "Both compress, and sync what they acknowledge, which is not Garage's default."},
	{name: "minio", title: "MinIO", versionArg: "--version", start: startMinIO,
		settings: "MinIO has its defaults: it does not compress, and syncs its files but not their directories.\n" +
			"On three nodes it stores the erasure code 2+1 instead of three copies, without TLS."},
}

func startGarage(ctx context.Context, o cluster.Options, nodes int) (*cluster.Cluster, error) {
	g, err := cluster.StartGarage(ctx, o, nodes)
	if err != nil {
		return nil, err
	}
	return &g.Cluster, nil
}

func startMinIO(ctx context.Context, o cluster.Options, nodes int) (*cluster.Cluster, error) {
	if nodes == 1 {
		return cluster.StartMinIO(ctx, o)
	}
	return cluster.StartMinIOCluster(ctx, o)
}
