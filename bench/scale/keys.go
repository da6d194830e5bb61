package scale

import (
	"fmt"
	"math/rand/v2"
)

const (
	// objectCountUnit must divide every object count, so that each key series has complete folders and fills
	// at least one page of a listing.
	objectCountUnit = 50_000
	// largeBucket holds half of the objects, and smallBuckets other buckets share the rest.
	largeBucket  = "large"
	smallBuckets = 10
)

// keySeries is a sequence of ascending keys in a bucket.
type keySeries struct {
	bucket string
	oneIn  int // the series holds 1/oneIn of all objects
	key    func(i int) string
}

var (
	// wideSeries has many sibling folders of ten objects each.
	wideSeries = keySeries{largeBucket, 4, func(i int) string { return fmt.Sprintf("wide/%08d/%d", i/10, i%10) }}
	// deepSeries has one folder level per digit of the index.
	deepSeries = keySeries{largeBucket, 4, func(i int) string {
		key := []byte("deep/0/0/0/0/0/0/0/0/0")
		for at := len(key) - 1; i > 0; at, i = at-2, i/10 {
			key[at] += byte(i % 10)
		}
		return string(key)
	}}
	allSeries = append(flatSeries(), deepSeries, wideSeries)
)

// flatSeries returns one key series for each small bucket. Their keys contain no slashes.
func flatSeries() (all []keySeries) {
	for n := range smallBuckets {
		all = append(all, keySeries{fmt.Sprint("small-", n), 2 * smallBuckets,
			func(i int) string { return fmt.Sprintf("object-%09d", i) }})
	}
	return all
}

// randomObject picks an object uniformly at random, given the total number of objects.
func randomObject(objects int) (bucket, key string) {
	i, rest := rand.IntN(objects), allSeries
	for i >= objects/rest[0].oneIn {
		i, rest = i-objects/rest[0].oneIn, rest[1:]
	}
	return rest[0].bucket, rest[0].key(i)
}
