package netsim_test

import (
	"fmt"
	"log"
	"math/rand/v2"
	"time"

	"granary/netsim"
)

// A model computes when each packet arrives. Here two packets queue for a zone's uplink, and a third is lost in a
// partition.
func Example() {
	topology, err := netsim.ParseTopology([]byte(`
		name = "two homes"
		between = {delay = "20ms"}
		zone = [{name = "home", up = "12Mbit/s"}, {name = "office"}]
		node = [{name = "laptop", zone = "home"}, {name = "server", zone = "office"}]`))
	if err != nil {
		log.Fatal(err)
	}
	model, err := netsim.NewModel(topology)
	if err != nil {
		log.Fatal(err)
	}
	random := rand.New(rand.NewPCG(1, 2))
	send := func() {
		switch arrival, delivered, err := model.Send(0, "laptop", "server", netsim.MTU, random.Uint64); {
		case err != nil:
			log.Fatal(err)
		case delivered:
			fmt.Println("arrives at", arrival)
		default:
			fmt.Println("lost")
		}
	}
	send()
	send()
	if err := model.Cut("home", "office"); err != nil {
		log.Fatal(err)
	}
	send()
	// Output:
	// arrives at 21ms
	// arrives at 22ms
	// lost
}

// TCP's slow start makes the first megabyte on a new connection take several round trips, even with unlimited
// bandwidth.
func ExampleStream() {
	topology, err := netsim.Preset("3dc-100ms-flat")
	if err != nil {
		log.Fatal(err)
	}
	model, err := netsim.NewModel(topology)
	if err != nil {
		log.Fatal(err)
	}
	random := rand.New(rand.NewPCG(1, 2))
	stream, err := model.NewStream("a1", "b1", netsim.DefaultTCP(), 100*time.Millisecond, random.Uint64, nil)
	if err != nil {
		log.Fatal(err)
	}
	var now time.Duration
	for stream.Send(now, 1<<20); stream.ArrivedBytes() < 1<<20; stream.AdvanceTo(now) {
		now, _ = stream.NextEventTime()
	}
	fmt.Println(now)
	// Output: 650ms
}
