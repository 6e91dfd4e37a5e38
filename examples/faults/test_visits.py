from chaos.api import Call, ProgramWorkload, check_cell

COMMAND = "ADDRESS={address} MEMBERS={members} uvicorn examples.web.fastapi_app:app --port {port}"


class Model:  # the correct behaviour, one call after the other
    per_key = True  # each page has its own state

    def initial(self):
        return 0

    def step(self, state, method, arguments):  # returns the new state and the result
        return (state + 1, None) if method == "record" else (state, state)


class Visitors(ProgramWorkload):
    refusals = (429,)  # an overloaded member has not applied the call

    def draw(self, process):  # a client's next call
        page = process.rng.choice(["home", "news", "shop"])
        method = process.rng.choice(["record", "total"])
        return Call(method, {"page": page}, key=page, reads=method == "total")

    async def send(self, client, call):  # client is an httpx.AsyncClient of one member
        path = f"/visits/{call.arguments['page']}"
        response = await client.request("GET" if call.reads else "POST", path)
        return response.raise_for_status().json().get("total")


def test_visits():
    check_cell(COMMAND, Visitors, Model)
