from chaos.api import Call, ModelWorkload


class Model:
    per_key = True  # the state is the value of one key

    def initial(self):
        return None

    def step(self, state, method, arguments):  # returns the new state and the result
        return (state if method == "get" else arguments.get("value")), state


class Clients(ModelWorkload):
    def draw(self, process):
        key = process.rng.choice("abcde")
        match process.rng.choice(["get", "get", "set", "set", "del"]):
            case "get":
                return Call("get", {}, key, reads=True, encoded=key.encode())
            case "del":
                return Call("del", {}, key, encoded=f"del {key}".encode())
            case "set":
                value = process.unique().encode()
                return Call("set", {"value": value}, key, encoded=f"set {key} ".encode() + value)
