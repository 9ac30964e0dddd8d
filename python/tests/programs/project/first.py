NAME = "first"
import second
