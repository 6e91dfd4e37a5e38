// Requests per second, from the counters that each load of the cluster page reports.

const INTERVAL_MIN_S = 1;

/** Returns a function that gives a member's { reads, writes }; null until it has two samples. */
export function rateMeter() {
  const samples = new Map();
  return ({ ID, requests }) => {
    const before = samples.get(ID);
    const seconds = requests?.time - before?.time;
    if (seconds >= 0 && seconds < INTERVAL_MIN_S) return before.rates;
    const [reads, writes] = ["reads", "writes"].map(
      (kind) => (requests?.[kind] - before?.[kind]) / seconds,
    );
    // A restart resets the counters.
    const rates = seconds > 0 && reads >= 0 && writes >= 0 ? { reads, writes } : null;
    samples.set(ID, { ...requests, rates });
    return rates;
  };
}
