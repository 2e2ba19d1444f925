"""A redis-om model that is stored as JSON and queried through its index."""

import os

from checks import URL, ok

os.environ["REDIS_OM_URL"] = URL  # It is read when redis_om is imported.

from redis_om import Field, JsonModel, Migrator


class Customer(JsonModel, index=True):
    name: str = Field(index=True)
    age: int = Field(index=True, sortable=True)
    bio: str = Field(index=True, full_text_search=True, default="")


Migrator().run()
for name, age, bio in (("Ada", 36, "wrote programs"), ("Alan", 41, "broke ciphers"), ("Grace", 85, "programming ships")):
    Customer(name=name, age=age, bio=bio).save()

ok("a tag is found", Customer.find(Customer.name == "Alan").first().age == 41)
ok("a range is sorted", [each.name for each in Customer.find(Customer.age > 40).sort_by("-age").all()] == ["Grace", "Alan"])
ok("text is stemmed", {each.name for each in Customer.find(Customer.bio % "program").all()} == {"Ada", "Grace"})
Customer.find(Customer.age < 50).delete()
ok("deleted models are not found", Customer.find().count() == 1)
