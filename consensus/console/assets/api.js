// Requests to the console's own process. Its token is a part of the page's address.

const GONE = "The console's process does not answer. Start it again, and open its new address.";

export async function call(operation, fields = {}, signal = null) {
  let response, answer;
  try {
    response = await fetch(`api/${operation}`, {
      method: "POST",
      body: JSON.stringify(fields),
      signal,
    });
    answer = await response.json();
  } catch (error) {
    throw error.name === "AbortError" ? error : new Error(GONE);
  }
  if (!response.ok) throw Object.assign(new Error(answer.message), { outcome: answer.outcome });
  return answer;
}
