package sched

// timerHeap is a binary heap ordered by (at, seq). Each timer stores its 1-based heap index, so that Stop can
// remove it without a search; index 0 means that the timer is not in the heap.
type timerHeap []*Timer

func (h timerHeap) less(i, j int) bool {
	a, b := h[i], h[j]
	return a.at < b.at || (a.at == b.at && a.seq < b.seq)
}

func (h timerHeap) swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].index, h[j].index = i+1, j+1
}

func (h *timerHeap) push(t *Timer) {
	*h = append(*h, t)
	t.index = len(*h)
	h.siftUp(len(*h) - 1)
}

func (h *timerHeap) pop() *Timer {
	t := (*h)[0]
	h.remove(t)
	return t
}

func (h *timerHeap) remove(t *Timer) {
	i, last := t.index-1, len(*h)-1
	if i != last {
		h.swap(i, last)
	}
	(*h)[last] = nil
	*h = (*h)[:last]
	t.index = 0
	if i != last {
		h.siftDown(i)
		h.siftUp(i)
	}
}

func (h timerHeap) siftUp(i int) {
	for i > 0 {
		parent := (i - 1) / 2
		if !h.less(i, parent) {
			return
		}
		h.swap(i, parent)
		i = parent
	}
}

func (h timerHeap) siftDown(i int) {
	for {
		least := i
		for c := 2*i + 1; c <= 2*i+2 && c < len(h); c++ {
			if h.less(c, least) {
				least = c
			}
		}
		if least == i {
			return
		}
		h.swap(i, least)
		i = least
	}
}

// readyQueue holds the tasks that can run, oldest first.
type readyQueue struct {
	tasks []*task
	head  int
}

func (q *readyQueue) len() int { return len(q.tasks) - q.head }

func (q *readyQueue) push(t *task) { q.tasks = append(q.tasks, t) }

// removeAt removes and returns the i-th oldest task. The oldest task takes its position.
func (q *readyQueue) removeAt(i int) *task {
	i += q.head
	t := q.tasks[i]
	q.tasks[i] = q.tasks[q.head]
	q.tasks[q.head] = nil
	q.head++
	if q.head == len(q.tasks) {
		q.tasks, q.head = q.tasks[:0], 0
	} else if q.head >= 1024 && q.head*2 >= len(q.tasks) {
		n := copy(q.tasks, q.tasks[q.head:])
		clear(q.tasks[n:])
		q.tasks, q.head = q.tasks[:n], 0
	}
	return t
}

// remove removes t from the queue.
func (q *readyQueue) remove(t *task) {
	for i := q.head; i < len(q.tasks); i++ {
		if q.tasks[i] == t {
			q.tasks = append(q.tasks[:i], q.tasks[i+1:]...)
			return
		}
	}
}

// removeByEnv removes and returns the tasks of e, oldest first.
func (q *readyQueue) removeByEnv(e *Env) (all []*task) {
	rest := q.tasks[:q.head]
	for _, t := range q.tasks[q.head:] {
		if t.env == e {
			all = append(all, t)
		} else {
			rest = append(rest, t)
		}
	}
	clear(q.tasks[len(rest):])
	q.tasks = rest
	return all
}
