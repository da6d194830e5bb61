package scale

import (
	"fmt"
	"math/rand/v2"
)

const (
	// objectsStep divides every number of objects. It gives each series whole folders, and a full page.
	objectsStep = 50_000
	// largeBucket has half of the objects. smallBuckets others share the rest.
	largeBucket  = "large"
	smallBuckets = 10
)

// series is a sequence of ascending keys in a bucket.
type series struct {
	bucket string
	oneIn  int // it has one in so many of all objects
	key    func(i int) string
}

var (
	// wide has folders of ten objects, side by side.
	wide = series{largeBucket, 4, func(i int) string { return fmt.Sprintf("wide/%08d/%d", i/10, i%10) }}
	// deep has a level of folders for each digit.
	deep = series{largeBucket, 4, func(i int) string {
		key := []byte("deep/0/0/0/0/0/0/0/0/0")
		for at := len(key) - 1; i > 0; at, i = at-2, i/10 {
			key[at] += byte(i % 10)
		}
		return string(key)
	}}
	allSeries = append(flatSeries(), deep, wide)
)

// flatSeries returns those of the small buckets, which have no folders.
func flatSeries() (all []series) {
	for n := range smallBuckets {
		all = append(all, series{fmt.Sprint("small-", n), 2 * smallBuckets,
			func(i int) string { return fmt.Sprintf("object-%09d", i) }})
	}
	return all
}

// randomObject returns one of so many objects. All are equally likely.
func randomObject(objects int) (bucket, key string) {
	i, rest := rand.IntN(objects), allSeries
	for i >= objects/rest[0].oneIn {
		i, rest = i-objects/rest[0].oneIn, rest[1:]
	}
	return rest[0].bucket, rest[0].key(i)
}
