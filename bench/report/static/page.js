
// Clicking a finding or an event zooms the picture to its time.
const picture = draw(document.getElementById("picture"));
const look = (at) => {
  picture.look(Number(at));
  document.getElementById("axis").scrollIntoView({ behavior: "smooth" });
};
for (const link of document.querySelectorAll("[data-at]")) {
  link.addEventListener("click", (event) => {
    event.preventDefault();
    look(link.dataset.at);
  });
}
for (const time of document.querySelectorAll("#explanation .time")) time.addEventListener("click", () => look(time.textContent));
