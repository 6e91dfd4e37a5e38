from chaos.api import Call, ModelWorkload


class Model:
    per_key = True  # the state is the value and the version of one key

    def initial(self):
        return None, 0

    def step(self, state, method, arguments):  # returns the new state and the result
        value, version = state
        match method:
            case "get":
                return state, value
            case "del":
                return (None, 0), 0
            case "set":
                return (arguments["value"], version + 1), version + 1


class Clients(ModelWorkload):
    def draw(self, process):
        key = process.rng.choice("abcde")
        match process.rng.choice(["get", "get", "set", "set", "del"]):
            case "get":
                return Call("get", {}, key, reads=True, encoded=key.encode())
            case "del":  # only one key, because deleting a key would hide its wrong version
                return Call("del", {}, "e", encoded=b"del e")
            case "set":
                value = process.unique().encode()
                return Call("set", {"value": value}, key, encoded=f"set {key} ".encode() + value)
