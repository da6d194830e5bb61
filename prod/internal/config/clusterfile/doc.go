// Package clusterfile parses cluster description files, which list nodes with their zones and capacities. The CLI
// uses them to plan layouts, including for clusters that do not exist yet.
//
// The format is TOML, with defaults in parentheses:
//
//	replicas = 3        # replicas of each partition, on distinct nodes (3)
//	min_zones = 0       # minimum zones per partition; 0 means as many as possible (0)
//	min_regions = 0     # minimum regions, for zones named region/zone; 0 or 1 means no constraint (0)
//	partitions = 256    # a power of two (256)
//	tolerance = "1%"    # capacity that may be traded for less data movement: "1%", "0.01" or 0.01 (0)
//
//	[[node]]            # one table per node
//	name = "celeri"
//	zone = "neptune"
//	capacity = "5T"     # bytes, or with a unit as in 500G, 1.5T, 64Mi; 0 makes the node a gateway
//
// Unknown keys are rejected. An error names the line, or else the key and its node.
//
// A previous layout can be read from the JSON output of granary layout simulate. Only its "table" field is
// required, which lists the node names for each partition.
package clusterfile
