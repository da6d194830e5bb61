//go:build linux

package main

import (
	"slices"
	"testing"
)

func TestTargetsJudgeTheMedianOfTheCurrentBuild(t *testing.T) {
	systems := []system{{name: current}, {name: before}, {name: garage}}
	for name, tt := range map[string]struct {
		times map[string][]float64
		want  []string
	}{
		"all met": {times: map[string][]float64{current: {1.1, 3, 1.2}, before: {2.4}, garage: {1.8}},
			want: nil},
		"slow": {times: map[string][]float64{current: {1.1, 1.3, 1.3}},
			want: []string{"put_time is 1.3, above 1.2"}},
		"only others": {times: map[string][]float64{before: {3}, garage: {2}}, want: nil},
		"close to Garage": {times: map[string][]float64{current: {1.2}, garage: {1.5}},
			want: []string{"put_time/garage is 0.8, above 0.7"}},
	} {
		r := results{}
		for system, times := range tt.times {
			for _, time := range times {
				r.add(system, homeMbit, values{putTime: time})
			}
		}
		if _, missed := r.format(systems); !slices.Equal(missed, tt.want) {
			t.Errorf("%s: missed %q, want %q", name, missed, tt.want)
		}
	}
}
