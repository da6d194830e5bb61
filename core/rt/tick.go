package rt

import "time"

// UntilTick returns the pause of a periodic task that must run again within d. The pause ends at the last tick that
// allows this (see Env.Tick), but lasts at least d/2, so a task may need two rounds to reach the tick. A d that is
// shorter than a tick is returned unchanged. Do not use it for a wait that must last its full time, such as a lease.
func UntilTick(env Env, d time.Duration) time.Duration {
	tick := env.Tick()
	if tick == 0 || d < tick {
		return d
	}
	return max(d-(env.Now()+d)%tick, d/2)
}

// JitterOnTick is like Jitter with the named random stream, but moves the end of the pause to the nearest tick, which
// preserves the mean. It does not move pauses whose mean is shorter than two ticks.
func JitterOnTick(env Env, stream string, mean time.Duration) time.Duration {
	d, tick := Jitter(env.Rand(stream), mean), env.Tick()
	if tick == 0 || mean < 2*tick {
		return d
	}
	now := env.Now()
	return (now + d).Round(tick) - now
}
