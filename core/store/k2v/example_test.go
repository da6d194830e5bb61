package k2v_test

import (
	"fmt"
	"log"

	"granary/core/lib/crdt"
	"granary/core/store/k2v"
)

// A causality token is the version vector of the values that a read returned. A write replaces the values
// that its token covers, and keeps the others. This example shows what the replicas of one item do.
func Example_causalityTokens() {
	read := func(item crdt.DVVS) (token string) {
		var values []string
		for _, v := range item.DistinctValues() {
			values = append(values, string(v.Bytes))
		}
		fmt.Println("read", values)
		return k2v.EncodeToken(item.Context())
	}
	var id crdt.WriteID
	write := func(item crdt.DVVS, node uint64, token, value string) crdt.DVVS {
		seen, err := k2v.ParseToken(token)
		if err != nil {
			log.Fatal(err)
		}
		id[0]++ // each write has a unique ID
		item, _ = item.Write(node, 0, seen, crdt.DVVSValue{ID: id, Bytes: []byte(value)})
		return item
	}

	item := write(crdt.DVVS{}, 1, k2v.EncodeToken(nil), "x0")
	token := read(item)

	// Two clients replace x0 at different replicas, which then merge their states.
	item = write(item, 1, token, "x1").Join(write(item, 2, token, "x1'"))
	token = read(item)

	// A client that has read both values resolves the conflict.
	read(write(item, 1, token, "x2"))
	// Output:
	// read [x0]
	// read [x1 x1']
	// read [x2]
}
