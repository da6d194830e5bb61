//go:build linux

// Command wan emulates a wide-area network on this machine, in real time, for unmodified processes. It
// requires root.
//
//	wan up TOPOLOGY [-queue 100ms] [-seed 1] [-wait]     start a netsim preset or topology file
//	       [-congestion cubic]                           and select the nodes' TCP congestion control
//	wan nodes                                            list names, zones and addresses
//	wan exec NODE -- PROGRAM ARGUMENTS                   run a program on a node
//	wan cut A B; wan heal A B                            nodes, zones or '*', in both directions
//	wan set FROM TO delay=80ms loss=1%                   two zones or two nodes, in one direction
//	wan nat-timeout ZONE 30s                             let the zone's NAT forget idle connections
//	wan renumber ZONE                                    change the public address of the zone's NAT
//	wan stats [-reset]                                   packet counts, bytes per zone and timing accuracy
//	wan down                                             stop the network
//
// If several networks are up, select one with -name. A network is named after its topology unless up was
// given -name. up runs in the background or, with -wait, in the foreground until interrupted. It leaves no
// state behind, even if it is killed.
package main

import "granary/netsim/cmd/wan/wancmd"

func main() { wancmd.Main() }
