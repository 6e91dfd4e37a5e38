// Rates, short durations and times of day as text.

import { duration, number } from "./format.js";

export const rounded = (value) => number(value >= 100 ? Math.round(value) : value.toPrecision(2));
export const perSecond = (rate) => `${rounded(rate)}/s`;
export const latency = (s) => (s >= 1 ? `${rounded(s)} s` : `${rounded(1000 * s)} ms`);
export const elapsed = (seconds) => duration(Math.round(seconds));
export const clock = (ms) => new Date(ms).toLocaleTimeString("en-GB");

/** Describes a time relative to the group's present time; both are in milliseconds. */
export function relative(timeMs, nowMs) {
  const text = elapsed(Math.abs(timeMs - nowMs) / 1000);
  return timeMs > nowMs ? `in ${text}` : `${text} ago`;
}
